// The storyboard: a film's shots in order, with music under them, and the price before it is made
import { create, send } from "./api.js";
import { Expected } from "./expected.js";
import { useKept, usePolled, useResult } from "./hooks.js";
import { ActButton, Alert, Button, Select, Warnings, html, numberOf, useEffect, useRef, useState } from "./view.js";

const MODELS_MS = 30_000;
const TYPING_MS = 400; // the price is asked for after this pause
const FADE_SECONDS = 0.5;
const JOINTS = [["cut", "Cut"], ["fade", "Cross-fade"], ["continues", "Continue from its last frame"]];
const VIDEO_ID = /^video_[0-9a-f]{32}$/;

const newShot = () => ({ key: Math.random(), prompt: "", model: "", seconds: "", joint: "cut" });
// The seed stays, so that a film that is made again computes only the shots that have changed.
const newFilm = () => ({ seed: String(Math.floor(Math.random() * 2 ** 32)), size: "", shots: [newShot(), newShot()] });

const readFile = file => new Promise((resolve, reject) => {
  const reader = Object.assign(new FileReader(), { onerror: () => reject(reader.error) });
  reader.onload = () => resolve({ name: file.name, isVideo: file.type.startsWith("video/"), url: reader.result });
  reader.readAsDataURL(file);
});

/** A shot as the API takes it. `file` is its first frame, or the video that it is. */
function shotBody({ prompt, model, seconds, joint }, file, index) {
  const joined = index === 0 ? {} : { cut: {}, fade: { fade_seconds: FADE_SECONDS }, continues: { continues: true } }[joint];
  const video = file?.isVideo ? file.url : VIDEO_ID.exec(prompt.trim())?.[0];
  const made = video ? { video } : { prompt, model: model || undefined, input_reference: file?.url };
  return { ...made, seconds: numberOf(seconds), ...joined };
}

export function Storyboard({ graph }) {
  const [film, setFilm] = useKept("storyboard", newFilm);
  const [files, setFiles] = useState({}); // by a shot's key, or "music"; they are too large to be kept
  const models = usePolled("v1/models", MODELS_MS).value?.data ?? [];
  const shots = film.shots.map((shot, index) => shotBody(shot, files[shot.key], index));
  const body = { seed: numberOf(film.seed), size: film.size || undefined, sound: files.music?.url, shots };
  const isFilled = shots.every(shot => shot.video || shot.prompt.trim());
  const { value: plan, error } = useResult(async signal => {
    await new Promise(resolve => setTimeout(resolve, TYPING_MS));
    return isFilled && !signal.aborted ? send("v1/plans", body) : undefined;
  }, [film, files]);
  const title = useRef(null);
  useEffect(() => title.current.focus(), []);

  const setShots = changed => setFilm({ ...film, shots: changed });
  const choose = name => async ({ target }) => {
    const file = target.files[0] && await readFile(target.files[0]);
    setFiles(old => ({ ...old, [name]: file }));
  };
  const make = async () => { location.hash = (await create("v1/videos", body)).id; };
  return html`
    <main class="analytics operator storyboard">
      <div class="over"><h2 tabindex="-1" ref=${title}>Storyboard <small>shots that become one video</small></h2></div>
      ${film.shots.map((shot, index) => html`
        <${Shot} key=${shot.key} shot=${shot} index=${index} models=${models} choose=${choose(shot.key)}
          change=${fields => setShots(film.shots.with(index, { ...shot, ...fields }))}
          moveUp=${index > 0 && (() => setShots(film.shots.toSpliced(index - 1, 2, shot, film.shots[index - 1])))}
          remove=${film.shots.length > 1 && (() => setShots(film.shots.toSpliced(index, 1)))} />`)}
      <div><${Button} onClick=${() => setShots([...film.shots, newShot()])}>Add a shot<//></div>
      <section class="card-box" aria-label="The whole film">
        <div class="shot-fields">
          <${Text} id="film-size" label="Size" placeholder="the first shot's" value=${film.size} take=${size => setFilm({ ...film, size })} />
          <${Text} id="film-seed" label="Seed" value=${film.seed} take=${seed => setFilm({ ...film, seed })} />
          <${File} id="film-music" label="Music" accept="audio/*" onChange=${choose("music")} />
        </div>
        <${Alert} problem=${error} />
        <${Warnings} of=${plan?.warnings} />
        ${plan && html`<p>${(+plan.seconds).toFixed(1)} s of ${plan.size}.</p><${Expected} plan=${plan} graph=${graph} times=${1} />`}
        <div><${ActButton} class="primary" disabled=${!isFilled} act=${make}>Make the film<//></div>
      </section>
    </main>`;
}

function Shot({ shot, index, models, change, choose, moveUp, remove }) {
  const id = `shot-${index}`;
  const offered = [["", "Default"], ...models.map(model => [model.id, model.id])];
  return html`
    <fieldset class="card-box">
      <legend>Shot ${index}</legend>
      <${Text} id="${id}-prompt" label="Prompt, or the id of a video" value=${shot.prompt} take=${prompt => change({ prompt })} />
      <div class="shot-fields">
        <${Select} id="${id}-model" label="Model" value=${shot.model} options=${offered} choose=${model => change({ model })} />
        <${Text} id="${id}-seconds" label="Seconds" placeholder="default" value=${shot.seconds} take=${seconds => change({ seconds })} />
        <${File} id="${id}-file" label="First frame, or a video" accept="image/*,video/*" onChange=${choose} />
        ${index > 0 && html`
          <${Select} id="${id}-joint" label="After the shot before" value=${shot.joint} options=${JOINTS} choose=${joint => change({ joint })} />`}
      </div>
      <div>
        ${moveUp && html`<${Button} class="quiet" onClick=${moveUp}>Move up<//>`}
        ${remove && html`<${Button} class="quiet" onClick=${remove}>Remove<//>`}
      </div>
    </fieldset>`;
}

const Text = ({ id, label, take, ...more }) => html`
  <div class="label"><label for=${id}>${label}</label><input id=${id} type="text" onInput=${e => take(e.target.value)} ...${more} /></div>`;
const File = ({ id, label, ...more }) => html`
  <div class="label"><label for=${id}>${label}</label><input id=${id} type="file" ...${more} /></div>`;
