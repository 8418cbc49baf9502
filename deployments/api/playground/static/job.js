// The panel of one video: its picture, progress, actions and facts
import { Problem, hasKey, media } from "./api.js";
import {
  ActButton, Alert, Button, Icon, Typed, Warnings, reducesMotion, copied, count, day, duration, faultAttributes, html, numberOf, shortId, useAct,
  useEffect, useRef, useState, words,
} from "./view.js";
import { useResult } from "./hooks.js";
import { SignedLink } from "./links.js";
import { usePlaying } from "./playing.js";
import { isLive, isSound } from "./stream.js";

/** Why a queued job waits for an operator. */
export const HOLDS = { paused: "the server is paused", tenant_held: "the tenant is on hold" };

/** A video's status in a few words. */
export function stateOf({ status, queue_position: position, queue_hold: hold, current, progress, seconds, num_frames: frames, draft }) {
  if (hold) return `Queued: ${HOLDS[hold]}`;
  if (status === "queued") return position > 1 ? `Queued, ${position - 1} ahead` : position === 1 ? "Queued, next in line" : "Queued";
  if (status === "completed") return draft ? "Draft" : frames === 1 ? "Still" : duration(Number(seconds));
  if (status !== "in_progress") return words(status);
  if (!current) return `In progress, ${progress} %`;
  const { stage, done, total } = current;
  return total > 1 ? `${words(stage)}, step ${Math.min(done + 1, total)} of ${total}` : words(stage);
}

/** Text for screen readers: changes at each stage, and at each quarter of a long one. */
export function milestoneOf(video) {
  if (video.status === "completed") return video.draft ? "The draft is ready." : "The video is finished.";
  if (video.status === "failed") return `The video failed: ${video.error?.message ?? "no reason was given"}`;
  const { stage, done = 0, total = 0 } = video.current ?? {};
  if (video.status !== "in_progress" || video.queue_hold || !video.current) return stateOf(video);
  if (total < 8) return words(stage);
  const quarter = Math.floor((4 * done) / total);
  return quarter ? `${words(stage)}, step ${Math.round((quarter * total) / 4)} of ${total}` : words(stage);
}

const NPY_TYPE = "application/x-npy";
const EXTENSIONS = { "audio/mp4": "m4a", [NPY_TYPE]: "npy" }; // where the ending is not the media type's second half

/** Whether a finished video's file has raw frames: up to 1 GB that no browser plays. */
const isRaw = video => video.media_type === NPY_TYPE;

/** The file of a finished video, once there is a `variant`, unless it has raw frames. It is released when the video is left. */
export function useMedia(video, variant) {
  const there = variant && video.status === "completed" && (variant === "video" ? !isRaw(video) : !isSound(video));
  const fetched = signal => (there ? media(video.id, variant, signal) : undefined);
  const result = useResult(fetched, [video.id, video.status, variant]);
  useEffect(() => () => result.value && URL.revokeObjectURL(result.value.url), [result.value]);
  return result;
}

/** `stored`: the `value` of the video's request, or the `error` in reading it. `reused`: the `kind` and the fields of a form to open. */
export function Job({ video, stored, reused, preview, act, make }) {
  const [panel, setPanel] = useState(null); // the form that is open below the video: remix, extend, link or none
  useEffect(() => { if (reused) setPanel(reused.kind); }, [reused]);
  const isMade = video.status === "completed", maxSeconds = stored.value?.max_extension_seconds;
  const offered = { remix: isMade, extend: maxSeconds > 0, link: isMade }, given = reused?.kind === panel ? reused : undefined;
  const content = useMedia(video, "video"), playing = usePlaying(video);
  const [width, height] = isSound(video) ? [2, 1] : video.size.split("x").map(Number), [notice, setNotice] = useState("");
  const share = async () => {
    location.hash = video.id;
    const reach = hasKey() ? "Whoever opens it needs an API key of the same tenant." : "Without API keys the server answers this machine only.";
    setNotice(await copied(location.href) ? `Link copied. ${reach}` : "Copy this page's address: it is the link.");
  };
  return html`
    <article class="job ${video.status}" style=${{ "--ratio": `${width} / ${height}`, "--wide": width / height }}>
      <div class="screen"><${Screen} video=${video} preview=${preview} content=${playing ?? content} /></div>
      <div class="panel">
        <p class="prompt">${video.prompt}</p>
        <${Warnings} of=${video.warnings} />
        <${Progress} video=${video} />
        <${Actions} video=${video} content=${content.value} offered=${offered} panel=${panel} setPanel=${setPanel} act=${act} share=${share} />
        <p class="help" role="status">${notice}</p>
        <${Enhanced} texts=${(video.stages ?? []).flatMap(({ text }) => text ?? [])} />
        ${isMade && stored.error && html`<p class="help">Its settings could not be read: ${stored.error.message}</p>`}
        ${panel && (offered[panel] || given) && html`
          <${panel === "link" ? SignedLink : Next} key=${given ?? panel} kind=${panel} video=${video} given=${given} maxSeconds=${maxSeconds}
            make=${make} />`}
        <${Facts} video=${video} />
      </div>
    </article>`;
}

/** What a player or a picture shows now, as a file. */
export async function frameOf(shown) {
  if (!(shown?.videoWidth ?? shown?.naturalWidth)) throw new Error("No frame is shown yet. Try again when the video plays.");
  const canvas = new OffscreenCanvas(shown.videoWidth ?? shown.naturalWidth, shown.videoHeight ?? shown.naturalHeight);
  canvas.getContext("2d").drawImage(shown, 0, 0);
  const at = shown.currentTime === undefined ? "" : `-at-${shown.currentTime.toFixed(2)}s`;
  return new File([await canvas.convertToBlob({ type: "image/png" })], `frame${at}.png`, { type: "image/png" });
}

export function Screen({ video, preview, content: { value, error } }) {
  const poster = useMedia(video, "thumbnail").value?.url;
  const [unplayable, giveUp] = useState();
  if (error) {
    return html`<p class="word" role="alert">The video could not be fetched. ${error.message} ${error.isTransient && "This page tries again."}</p>`;
  }
  if (value && value.url === unplayable) return html`<p class="word" role="alert">This browser cannot play the file. Download it.</p>`;
  if (value?.type.startsWith("audio/")) return html`<audio controls src=${value.url} aria-label=${video.prompt}></audio>`;
  if (value?.type.startsWith("image/")) return html`<img src=${value.url} alt=${video.prompt} />`;
  if (value) {
    return html`
      <video controls loop muted playsinline autoplay=${!reducesMotion()} src=${value.url} poster=${poster} aria-label=${video.prompt}
        onError=${() => isLive(video) || giveUp(value.url)}></video>`;
  }
  if (isRaw(video)) return html`<p class="word">These are raw frames, which a browser cannot play. Download them.</p>`;
  if (preview && isLive(video)) return html`<img class="preview" src=${preview} alt="Preview of the video so far" />`;
  const kind = isSound(video) ? "audio" : "video";
  const texts = { queued: stateOf(video), completed: `Fetching the ${kind}…`, cancelled: "Cancelled", failed: `No ${kind}` };
  return html`<p class="word">${texts[video.status] ?? (isSound(video) ? "No audio yet" : "No image yet")}</p>`;
}

/** What a language model made of the prompt; of a long video, each part has its text. */
const Enhanced = ({ texts }) => texts.length > 0 && html`
  <details class="enhanced" open><summary>Enhanced prompt</summary>${texts.map((text, place) => html`<p key=${place}>${text}</p>`)}</details>`;

function Progress({ video }) {
  if (video.status === "failed") {
    const { message = "no reason was given", code } = video.error ?? {};
    return html`<p class="alert" role="alert"><strong>It failed:</strong> ${message} <code>${code}</code></p>`;
  }
  if (!isLive(video)) return null;
  return html`
    <div class="progress">
      <div class="line"><span class="state">${stateOf(video)}</span><span class="percent">${video.progress} %</span></div>
      <progress max="100" value=${video.progress} aria-label="Progress of the video"></progress>
    </div>`;
}

/** Fetch a video's file, and have the browser save it. */
async function save(video) {
  const { url, type } = await media(video.id, "video");
  Object.assign(document.createElement("a"), { href: url, download: fileName(video, type) }).click();
  URL.revokeObjectURL(url);
}

function Actions({ video, content, offered, panel, setPanel, act, share }) {
  const download = () => html`
    <a class="button ${video.draft ? "" : "primary"}" href=${content.url} download=${fileName(video, content.type)}><${Icon} name="down" />Download</a>`;
  const next = (name, text = words(name)) => html`
    <${Button} key=${name} icon=${name} aria-expanded=${String(panel === name)} onClick=${() => setPanel(panel === name ? null : name)}>
      ${text}
    <//>`;
  return html`
    <div class="actions">
      ${isLive(video) && html`<${ActButton} icon="close" act=${() => act("cancel", video)}>Cancel<//>`}
      <${Finish} video=${video} act=${act} />
      ${content && download()}
      ${isRaw(video) && html`<${ActButton} icon="down" class="primary" act=${() => save(video)}>Download<//>`}
      ${["remix", "extend"].filter(name => offered[name]).map(name => next(name))}
      ${content && !isSound(video) && html`
        <${ActButton} icon="picture" title="Use the frame that is shown as first frame" act=${() => act("frame", video)}>Use frame<//>`}
      <${ActButton} icon="again" aria-label="Reuse settings" act=${() => act("rerun", video)}>Reuse<//>
      ${offered.link && next("link", "Signed link")}
      ${(content || isRaw(video)) && html`<${Button} icon="copy" class="quiet" onClick=${share}>Copy link<//>`}
      ${!isLive(video) && html`<${Button} icon="trash" class="quiet" onClick=${() => act("remove", video)}>Delete<//>`}
    </div>`;
}

/** The button that has a completed draft finished. */
export const Finish = ({ video, act }) => video.draft && video.status === "completed" && html`
  <${ActButton} class="primary" aria-label="Finish the draft with seed ${video.seed}" act=${() => act("finish", video)}>Finish<//>`;

/** Throw the error of a form's prompt or seconds that the page can tell by itself. */
function checkNext({ prompt, seconds }, maxSeconds) {
  const refuse = (param, message) => { throw new Problem(message, { status: 400, param }); };
  if (typeof seconds === "string" || seconds <= 0) refuse("seconds", `Must be a number above 0, such as 1.5, got “${seconds}”.`);
  if (seconds > maxSeconds + 0.01) refuse("seconds", `At most ${maxSeconds} s can be added to this video, got ${seconds}.`);
  if (!prompt.trim()) refuse("prompt", "Say what the video shows.");
}

/** The form to remix or extend this video. `given`: the fields that it begins with. */
function Next({ kind, video, given, maxSeconds, make }) {
  const form = useRef(null);
  const [prompt, setPrompt] = useState(given?.prompt ?? video.prompt);
  const [seconds, setSeconds] = useState(given?.seconds ?? Math.min(1, maxSeconds));
  const [allowsPartial, allowPartial] = useState(false);
  useEffect(() => form.current.querySelector("input, textarea").focus(), []);
  const { run, busy, problem } = useAct(async () => {
    const record = { prompt, ...(kind === "extend" && { seconds, video: { id: video.id } }), ...(allowsPartial && { allow_partial: true }) };
    checkNext(record, maxSeconds);
    await make(kind === "remix" ? `v1/videos/${video.id}/remix` : "v1/videos/extensions", record);
  });
  const submit = event => { event.preventDefault(); run(); };
  const isAtField = problem?.param === "prompt" || (kind === "extend" && problem?.param === "seconds");
  const faults = isAtField ? { [problem.param]: problem.message } : {};
  const faultOf = name => faults[name] && html`<p class="fault" id="next-${name}-fault" role="alert">${faults[name]}</p>`;
  const shared = name => ({ id: `next-${name}`, ...faultAttributes(faults[name], `next-${name}-fault`) });
  return html`
    <form class="next" ref=${form} aria-label=${words(kind)} onSubmit=${submit} noValidate>
      ${kind === "extend" && html`
        <div class="label"><label for="next-seconds">Go on for how many seconds?</label>
          <${Typed} ...${shared("seconds")} inputmode="decimal" shown=${typeof seconds === "number" ? +seconds.toFixed(3) : seconds}
            take=${text => setSeconds(numberOf(text) ?? "")} /></div>
        ${faultOf("seconds")}`}
      <label for="next-prompt">${kind === "remix" ? "New prompt, same seed and settings" : "What the rest shows"}</label>
      <textarea ...${shared("prompt")} rows="2" value=${prompt}
        onInput=${e => setPrompt(e.target.value)}></textarea>
      ${faultOf("prompt")}
      ${(allowsPartial || problem?.subcode === "partial_result") && html`
        <label class="toggle"><input type="checkbox" checked=${allowsPartial} onChange=${() => allowPartial(!allowsPartial)} />Allow partial</label>`}
      <button class="primary" disabled=${busy}>${kind === "remix" ? "Create remix" : "Create extension"}</button>
      <${Alert} problem=${!isAtField && problem} />
    </form>`;
}

function checksOf({ stages = [] }) {
  const verdicts = stages.flatMap(({ verdict }) => verdict ?? []), refused = verdicts.find(({ flagged }) => flagged);
  if (refused) return `Refused ${refused.subject}`;
  const isOfRequest = ({ step }) => step === "check_request";
  const frames = stages.filter(step => !isOfRequest(step)).reduce((sum, { verdict }) => sum + (verdict?.checked ?? 0), 0);
  const passed = [stages.some(isOfRequest) && "The request", frames && count(frames, "frame")].filter(Boolean);
  return passed.length ? `${passed.join(" and ")} passed` : null;
}

function Facts({ video }) {
  const facts = {
    Id: html`<code class="id">${video.id}</code>`,
    Length: video.num_frames === 1 ? "Still image" : video.seconds && duration(Number(video.seconds)),
    Size: video.size?.replace("x", " × "),
    Seed: video.seed,
    "Kept until": day(video.expires_at) ?? (video.status === "completed" ? "you delete it" : undefined),
    Noticed: video.findings?.map(({ text }) => text).join("; "),
    Moderation: checksOf(video),
    Timeline: html`<a href="#graph/${video.id}">where its time went</a>`,
    From: video.remixed_from_video_id && html`<a href="#${video.remixed_from_video_id}">an earlier video</a>`,
    Finishes: video.finished_from_video_id && html`<a href="#${video.finished_from_video_id}">a draft</a>`,
  };
  return html`<${List} facts=${facts} />`;
}

/** The facts that are known, as a list. */
export function List({ facts }) {
  const known = Object.entries(facts).filter(([, value]) => value != null && value !== "");
  return html`<dl class="facts">${known.map(([name, value]) => html`<div key=${name}><dt>${name}</dt><dd>${value}</dd></div>`)}</dl>`;
}

function fileName({ prompt, id }, type) {
  const slug = prompt.toLowerCase().replace(/[^\p{L}\p{N}]+/gu, "-").slice(0, 40).replace(/^-|-$/g, "");
  return `${slug || "video"}-${shortId(id).split("_")[1]}.${EXTENSIONS[type] || type.split("/")[1]?.split(";")[0] || "mp4"}`;
}
