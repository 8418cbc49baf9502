// Templates and elements that all parts of the page use
import { h } from "./vendor/preact.js";
import { useCallback, useEffect, useRef, useState } from "./vendor/preact-hooks.js";
import htm from "./vendor/htm.js";

export { render } from "./vendor/preact.js";
export { useCallback, useEffect, useLayoutEffect, useMemo, useRef, useState } from "./vendor/preact-hooks.js";
export const html = htm.bind(h);

const ICONS = {
  again: "M4 12a8 8 0 1 0 2.5-5.8M4 4v4.5h4.5",
  beside: "M4 6h7v12H4zM13 6h7v12h-7z",
  close: "M6 6l12 12M18 6L6 18",
  copy: "M9 9h10v11H9zM5 15V4h10",
  down: "M12 4v11m0 0l-4.5-4.5M12 15l4.5-4.5M5 20h14",
  expand: "M4 9V4h5M15 4h5v5M20 15v5h-5M9 20H4v-5",
  extend: "M4 7h9v10H4zM16 12h5m-2.2-2.5L21.3 12l-2.5 2.5",
  key: "M4 16a4 4 0 1 0 8 0a4 4 0 1 0-8 0M10.9 13.1L20 4M16.5 7.5l2.5 2.5",
  link: "M10 14a4 4 0 0 0 5.700 0l3-3a4 4 0 0 0-5.700-5.700L12 6.300M14 10a4 4 0 0 0-5.700 0l-3 3a4 4 0 0 0 5.700 5.700L12 17.700",
  picture: "M4 5h16v14H4zM4 16l5-5 4 4 3-3 4 4M15.5 9.2v.1",
  plus: "M12 5v14M5 12h14",
  remix: "M4 17c7 0 7-10 14-10m0 0l-3-3m3 3l-3 3M4 7c3 0 4.5 1.8 5.6 3.8M12.5 14.2C13.6 16 15 17 18 17m0 0l-3-3m3 3l-3 3",
  sound: "M4 9.500v5h3.500l4.500 4v-13l-4.500 4zM15.500 9a4 4 0 0 1 0 6M18 6.500a8 8 0 0 1 0 11",
  star: "M12 4l2.400 5.200 5.600.700-4.200 3.900 1.100 5.600L12 16.600l-4.900 2.800 1.100-5.600L4 9.900l5.600-.700z",
  trash: "M5 7h14M10 7V4.5h4V7M7 7l.8 12.5h8.4L17 7M10.300 11v5M13.700 11v5",
};

export const Icon = ({ name }) => html`
  <svg class="icon" viewBox="0 0 24 24" aria-hidden="true" focusable="false"><path d=${ICONS[name]} /></svg>`;

export const Button = ({ icon, children, ...more }) => html`
  <button type="button" ...${more}>${icon && html`<${Icon} name=${icon} />`}${children}</button>`;
export const IconButton = ({ icon, label, ...more }) => html`
  <button type="button" class="icon-only" aria-label=${label} ...${more}><${Icon} name=${icon} /></button>`;
/** A row of exclusive choices: `options` are pairs of a value and its label. */
export const Tabs = ({ name, label, options, chosen, choose }) => html`
  <fieldset class="plain tabs"><legend class="away">${label}</legend>
    ${options.map(([value, text]) => html`
      <label key=${value} class="tab">
        <input type="radio" name=${name} checked=${value === chosen} onChange=${() => choose(value)} /><span>${text}</span>
      </label>`)}
  </fieldset>`;
/** A menu: `options` are pairs of a value and its label. */
export const Select = ({ id, label, value, options, choose, ...more }) => html`
  <div class="label"><label for=${id}>${label}</label>
    <select id=${id} value=${value} ...${more} onChange=${e => choose(e.target.value)}>
      ${options.map(([option, text]) => html`<option key=${option} value=${option}>${text}</option>`)}
    </select></div>`;
export const Ideas = ({ ideas, use }) => html`
  <ul class="ideas">
    ${ideas.map(({ text, ...tongue }) => html`<li key=${text}><${Button} ...${tongue} onClick=${() => use(text)}>${text}<//></li>`)}
  </ul>`;
/** Sentences of the server about a request that it took all the same. */
export const Warnings = ({ of }) => html`
  <div role="status">${of?.length > 0 && html`<ul class="warnings">${of.map(text => html`<li key=${text}>${text}</li>`)}</ul>`}</div>`;
/** Attributes that connect a control with the error below it. */
export const faultAttributes = (fault, id) => ({ "aria-invalid": fault ? "true" : undefined, "aria-describedby": fault ? id : undefined });

/** A modal dialog. The browser keeps the focus inside and returns it. Escape calls `onClose`, too. */
export function Dialog({ label, onClose, children }) {
  const ref = useRef(null);
  useEffect(() => {
    const dialog = ref.current, before = document.activeElement;
    dialog.showModal();
    return () => { dialog.close(); if (before?.isConnected) before.focus(); };
  }, []);
  return html`
    <dialog ref=${ref} aria-labelledby="dialog-title" onCancel=${event => { event.preventDefault(); onClose(); }}>
      <h2 id="dialog-title">${label}</h2>
      ${children}
    </dialog>`;
}

/** Copy a text, and announce it to screen readers. */
export function CopyButton({ text, label = "Copy" }) {
  const [result, setResult] = useState("");
  const copy = useCallback(async () => {
    setResult(await copied(text) ? "Copied" : "Select the text to copy it");
    setTimeout(setResult, 2000, "");
  }, [text]);
  return html`<${Button} icon="copy" class="quiet" onClick=${copy}><span role="status">${result || label}</span><//>`;
}

/** Copy a text. False where the browser does not let pages copy. */
export async function copied(text) {
  try {
    await navigator.clipboard.writeText(text); // missing unless the page came by https or from this machine
    return true;
  } catch {
    return false;
  }
}

/** An error that belongs to no field. Nothing without one. */
export const Alert = ({ problem }) => problem && html`<p class="alert" role="alert">${problem.message}</p>`;

const acts = new EventTarget(); // says when any act starts

/** Something that the user has the server do. `run` starts it, unless it is `busy`. Its `problem` stays until the next try. */
export function useAct(act) {
  const [state, setState] = useState({ busy: false }), isRunning = useRef(false);
  const run = async (...given) => {
    if (isRunning.current) return;
    isRunning.current = true;
    acts.dispatchEvent(new Event("start"));
    setState({ busy: true });
    const problem = await (async () => act(...given))().then(() => undefined, error => (error.name === "AbortError" ? undefined : error));
    isRunning.current = false;
    setState({ busy: false, problem });
  };
  return { ...state, run, forget: () => setState(old => (old.problem ? { busy: false } : old)) };
}

/** A button that runs the async `act`, and has its error beside it until the user does this or something else. */
export function ActButton({ act, as: Kind = Button, ...more }) {
  const { run, busy, problem, forget } = useAct(act);
  useEffect(() => {
    acts.addEventListener("start", forget);
    return () => acts.removeEventListener("start", forget);
  }, []);
  return html`<${Kind} ...${more} aria-busy=${String(busy)} onClick=${() => run()} /><${Alert} problem=${problem} />`;
}

/** The question before an `act` that cannot be undone. It stays open, with the error, until that has succeeded. */
export const Confirm = ({ label, yes, no, act, onClose, children }) => html`
  <${Dialog} label=${label} onClose=${onClose}>
    ${children}
    <div class="actions"><${ActButton} class="danger" act=${() => act().then(onClose)}>${yes}<//><${Button} onClick=${onClose}>${no}<//></div>
  <//>`;

/** A text field for a value that is `shown` in its own way. What is typed stays until the field is left, and then it may `settle`. */
export function Typed({ shown, take, settle, ...more }) {
  const [typed, setTyped] = useState(null);
  const leave = () => {
    if (typed !== null) settle?.(typed);
    setTyped(null);
  };
  return html`
    <input type="text" autocomplete="off" ...${more} value=${typed ?? shown ?? ""} onChange=${leave} onBlur=${leave}
      onInput=${({ target }) => { setTyped(target.value); take(target.value); }} />`;
}

/** What a typed text stands for: nothing, a number, or the text if it is none. 1,5 is 1.5, but 1,000 may be a thousand. */
export function numberOf(text) {
  const plain = /^[1-9]\d{0,2},\d{3}$/.test(text.trim()) ? text : text.replace(",", ".");
  return text.trim() === "" ? undefined : isNaN(plain) ? text : Number(plain);
}

export const NARROW = 900; // px; narrower pages show the form above the video
export const reducesMotion = () => matchMedia("(prefers-reduced-motion: reduce)").matches;
const WRITTEN = { vae: "VAE", ti2vid: "text to video,", "ic lora": "IC-LoRA", url: "URL" };
const written = name => name.replaceAll("_", " ").replace(/\b(vae|ti2vid|ic lora|url)\b/g, word => WRITTEN[word]);
export const words = name => written(name).replace(/^./, letter => letter.toUpperCase());

const STEPS = {
  prompt: "Prompt", prompt_alone: "Prompt", enhanced: "Enhanced prompt", first_frame: "First frame", keyframe: "Keyframe", reference: "Clip",
  source: "Clip", source_sound: "Clip's audio", heard: "Given audio", draft: "Draft", draft_tail: "Last frames", refined_tail: "Last frames",
  draft_again: "Another draft", best: "Best draft", doubled: "Enlarged", refined: "Refined", twice_as_many: "More frames", sound: "Audio", video: "Video file",
};
/** A plan's step in plain words: draft_2 is "Draft 2", that of the second part of a long video. */
export function plain(step) {
  const name = Object.keys(STEPS).filter(known => step === known || step.startsWith(`${known}_`)).sort((a, b) => b.length - a.length)[0];
  const [number] = /\d+$/.exec(step) ?? [""];
  return name ? `${STEPS[name]} ${number}`.trim() : words(step);
}

/** The beginning of an id, which commands and filters take for the whole. */
export const shortId = id => id.slice(0, id.indexOf("_") + 9);

const DAYS = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "short" }); // slow to make, and needed at every event
export const day = seconds => seconds && DAYS.format(new Date(seconds * 1000));

export const count = (n, one, many = `${one}s`) => `${n} ${n === 1 ? one : many}`;

export function duration(seconds) {
  const whole = Math.round(seconds);
  if (seconds >= 7200) return `${(seconds / 3600).toFixed(1)} h`;
  if (seconds >= 90) return `${Math.floor(whole / 60)} min ${whole % 60} s`;
  return seconds >= 0.9995 ? `${+seconds.toPrecision(3)} s` : `${Math.round(seconds * 1000)} ms`;
}
