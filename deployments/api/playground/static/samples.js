// A sample for each task that needs a file, and what the demo model cannot do with other files
import { ideasOf, isDemo, samplePromptOf } from "./ideas.js";
import SAMPLES from "./samples/tasks.js";
import { ActButton, html } from "./view.js";

const TYPES = { png: "image/png", mp4: "video/mp4" };
const PHOTOS = ["Photos", "wan2.2-5b"], FOOTAGE = ["Real videos", "ltx2.3"];
// Task -> what people would give it, and a model that can use that. Large files are not planned, so no warning comes in time.
const BEYOND = { image: PHOTOS, keyframes: ["Photos", "ltx2.3"], follow: FOOTAGE, draw: ["Photos", "ltx2.3"], retake: FOOTAGE,
  hear: ["Speech and music", "ltx2.3"] };

export const ServeReal = ({ model = PHOTOS[1] }) => html`a real model, on a GPU and with the extra diffusers: <code>aiprod serve ${model}</code>`;

async function fileOf(name) {
  const answer = await fetch(new URL(`samples/${name}`, import.meta.url));
  if (!answer.ok) throw new Error(`${name}: ${answer.status}`);
  return new File([await answer.blob()], name, { type: TYPES[name.split(".").at(-1)] });
}

/** The values of the form, with files in place of their names. */
async function valuesOf({ files = {}, keyframes, tracks }) {
  const values = Object.fromEntries(await Promise.all(Object.entries(files).map(async ([field, name]) => [field, await fileOf(name)])));
  if (keyframes) values.keyframes = await Promise.all(keyframes.map(async name => ({ image_url: await fileOf(name) })));
  return tracks ? { ...values, tracks } : values;
}

/** A prompt that somebody has written stays. */
export function Sample({ family, task, setDraft }) {
  if (!(task in SAMPLES)) return null;
  const shown = samplePromptOf(family), [beyond, model] = BEYOND[task] ?? [];
  const isOwn = prompt => prompt.trim() && !ideasOf(family).some(({ text }) => text === prompt);
  const use = values => setDraft(old => ({
    ...old, prompt: isOwn(old.prompt) ? old.prompt : shown, values: { ...old.values, input_reference: undefined, ...values },
  }));
  const fetchSample = () => valuesOf(SAMPLES[task]).then(use, () => { throw new Error("The sample could not be fetched. Try again."); });
  return html`
    <div class="sample">
      <${ActButton} icon="picture" class="quiet add" act=${fetchSample}>Use a sample<//>
      ${isDemo(family) && beyond && html`<p class="help">${beyond} are beyond this demo model. They need <${ServeReal} model=${model} /></p>`}
    </div>`;
}
