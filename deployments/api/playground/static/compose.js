// The form that creates videos from a draft (model, pipeline, prompt, values), with its errors and its plan
import { call, read } from "./api.js";
import { Expected } from "./expected.js";
import { beginningAt, makeFrame, stillFor } from "./firstframe.js";
import { Given, Settings, focusField, placeOf } from "./form.js";
import { ideasOf, isDemo } from "./ideas.js";
import { mediumOf, smallCopy } from "./pictures.js";
import { Sample } from "./samples.js";
import { GIVEN, SHAPING, bodyOf, check, fieldsOf, fitted, groupOf, makesStills, requestOf, snapped } from "./schema.js";
import { Snippets } from "./snippets.js";
import { TASKS, hasSpeeds, speedOf, taskOf, tasksOf, withFiles, withTask } from "./tasks.js";
import { Button, Ideas, NARROW, Select, Tabs, Warnings, faultAttributes, html, useEffect, useMemo, useRef, useState, words } from "./view.js";

const PLANNING_DELAY = 400; // ms after the last key
const PLANNING_BYTES = 4_000_000; // larger bodies are not sent just for a plan
const DRAFTS = 4; // rough videos to choose from

export function emptyDraft(family) {
  return { model: family.id, task: "text", pipeline: family.default_pipeline, prompt: "", values: {} };
}

/** Derive from a draft everything that the page shows of it. A new `completed` video renews its expected time. */
export function useDraft(families, draft, completed) {
  const family = families.find(({ id }) => id === draft.model) ?? families[0];
  const pipeline = draft.pipeline in family.pipelines ? draft.pipeline : family.default_pipeline;
  const task = taskOf({ ...draft, pipeline }, family);
  const choices = [draft.values.reference_shows, ...SHAPING.map(name => Boolean(draft.values[name]))];
  const fields = useMemo(() => fieldsOf(family, pipeline, TASKS[task], draft.values), [family, pipeline, task, ...choices]);
  const body = useMemo(() => bodyOf(fields, draft.values, { model: `${family.id}/${pipeline}`, prompt: draft.prompt }), [fields, draft]);
  const wrong = useMemo(() => ({ ...promptFault(draft.prompt, family.limits), ...check(fields, draft.values) }), [fields, draft]);
  const still = useMemo(() => stillFor({ family, task, fields, body }, draft.values), [body]); // what has to be made first
  return { family, pipeline, task, fields, body, still, wrong, ...usePlan(still ?? body, wrong, ideasOf(family)[0].text, completed) };
}

function promptFault(prompt, limits) {
  const size = new TextEncoder().encode(prompt).length;
  if (!prompt.trim()) return { prompt: { missing: true, message: "Say what the video shows." } };
  return size > limits.max_prompt_bytes ? { prompt: { message: `At most ${limits.max_prompt_bytes} bytes, got ${size}.` } } : {};
}

/** Ask the server for the plan or its error, a moment after the last change, unless the form has errors itself. */
function usePlan(body, wrong, example, completed) {
  const [answer, setAnswer] = useState({});
  const fine = Object.keys(wrong).every(path => path === "prompt");
  useEffect(() => {
    const stop = new AbortController();
    if (!fine) return setAnswer({});
    const record = { ...body.record, prompt: body.record.prompt.trim() || example };
    const ask = () => planOf(record, body.files, stop.signal).then(
      plan => stop.signal.aborted || setAnswer({ plan }),
      problem => stop.signal.aborted || setAnswer({ planProblem: problem.status === 400 ? problem : undefined }),
    );
    const timer = setTimeout(ask, PLANNING_DELAY);
    return () => { clearTimeout(timer); stop.abort(); };
  }, [body, completed]);
  return answer;
}

const areLarge = files => Object.values(files).reduce((sum, { size }) => sum + size, 0) > PLANNING_BYTES;

/** Ask for a plan, which needs only the proportions of large photos. Nothing if the files stay too large. */
async function planOf(record, given, signal) {
  const files = { ...given };
  if (areLarge(given)) for (const name in given) files[name] = await smallCopy(given[name]);
  if (areLarge(files)) return undefined;
  return read("v1/plans", { method: "POST", quiet: true, signal, ...requestOf({ record, files }) });
}

/** `onMade` is called with the new videos and the draft of each. */
export function Composer({ families, draft, setDraft, made, graph, onMade }) {
  const { family, pipeline, task, fields, body, still, wrong, plan, planProblem } = made;
  const [tried, setTried] = useState(false), [busy, setBusy] = useState(false), [refusal, setRefusal] = useState({});
  const attempt = useRef({}), [count, setCount] = useState(1), [wide] = useState(innerWidth >= NARROW);
  useEffect(() => setRefusal({}), [body]);
  useFiles(files => setDraft(old => withFiles(old, family, files)));
  useFit(fields, draft.values, change => setDraft(old => ({ ...old, values: { ...old.values, ...change } })));
  const faults = shownFaults({ wrong, tried, planProblem, refusal, fields });
  const set = (name, value) => setDraft(old => ({ ...old, values: { ...old.values, [name]: value } }));
  useEffect(() => { // another task or model makes other lengths
    const length = fields.find(({ name }) => name === "num_frames"), frames = draft.values.num_frames;
    if (length && snapped(length.schema, frames) !== frames) set("num_frames", snapped(length.schema, frames));
  }, [fields]);
  // Only a flat thing can be moved to where a path begins. With other models one sees the frame first, and then draws.
  const isFrameFirst = Boolean(still) && !isDemo(family);
  const framed = async () => {
    const given = still ? await makeFrame(still) : body.files.input_reference;
    const frame = given && task === "draw" && isDemo(family) ? await beginningAt(given, draft.values.tracks[0][0]) : given;
    if (frame === body.files.input_reference) return body;
    set("input_reference", frame);
    return { ...body, files: { ...body.files, input_reference: frame } };
  };
  const submit = async (event, { asDrafts = false } = {}) => {
    event.preventDefault();
    if (busy) return;
    setTried(true);
    const [first] = Object.keys(wrong).filter(path => !isFrameFirst || path !== "tracks");
    if (first) return focusField(placeOf(first));
    setBusy(true);
    try {
      const asked = await framed(), { input_reference = draft.values.input_reference } = asked.files;
      const [sent, times] = asDrafts ? [{ ...asked, record: { ...asked.record, draft: true } }, DRAFTS] : [asked, count];
      if (!isFrameFirst) onMade(await createAll(sent, times, attempt.current), { ...draft, values: { ...draft.values, input_reference } });
      setTried(false);
    } catch (problem) {
      const path = placeOf(problem.param);
      setRefusal(path ? { faults: { [path]: problem } } : { message: problem.message });
      if (path) setTimeout(focusField, 0, path);
    } finally {
      setBusy(false);
    }
  };
  const changed = Object.values(draft.values).some(value => value !== undefined);
  const reset = () => setDraft(old => ({ ...old, values: {} }));
  const onKey = event => event.key === "Enter" && (event.ctrlKey || event.metaKey) && submit(event);
  const shared = { fields, values: draft.values, faults, set, planned: plan?.size };
  const choice = html`<${Pipeline} family=${family} pipeline=${pipeline} choose=${name => setDraft(old => ({ ...old, pipeline: name }))} />`;
  return html`
    <form class="composer" aria-labelledby="compose-title" onSubmit=${submit} onKeyDown=${onKey} noValidate>
      <h2 id="compose-title" class="away">New video</h2>
      <${Model} families=${families} family=${family} choose=${model => setDraft(old => ({ ...old, model }))} />
      <${Tabs} name="task" label="Task" chosen=${task} options=${tasksOf(family).map(name => [name, TASKS[name].label])}
        choose=${name => setDraft(old => withTask(old, family, name))} />
      <${Prompt} draft=${draft} setDraft=${setDraft} family=${family} fault=${faults.prompt} warnings=${plan?.warnings} />
      <${Given} ...${shared} />
      ${still && html`<p class="help">The first frame is made from the prompt${isFrameFirst ? "; then draw on it." : ", with the thing where its path begins."}</p>`}
      <${Sample} family=${family} task=${task} setDraft=${setDraft} refuse=${message => setRefusal({ message })} />
      ${hasSpeeds(task, family) && html`
        <${Tabs} name="speed" label="Quality" chosen=${speedOf({ pipeline })} options=${[["fast", "Fast"], ["best", "Best"]]}
          choose=${speed => setDraft(old => withTask(old, family, task, speed))} />`}
      <details class="group settings" open=${wide}>
        <summary><span>Settings</span></summary>
        <${Settings} ...${shared} more=${choice} />
      </details>
      <${Snippets} body=${body} />
      <div class="send">
        ${refusal.message && html`<p class="alert" role="alert">${refusal.message}</p>`}
        <${Expected} plan=${still && !isFrameFirst ? undefined : plan} graph=${graph} times=${count} />
        <div class="actions">
          <button class="primary" aria-busy=${String(busy)}>
            ${busy ? "Creating…" : isFrameFirst ? "Create the first frame" : count > 1 ? `Create ${count} variations` : `Create ${makesStills(family) ? "image" : "video"}`}</button>
          ${"draft" in family.pipelines[pipeline].fields.properties && !isFrameFirst && html`
            <${Button} title="Rough versions, at about a third of the cost each. Finish the one that you like."
              onClick=${event => submit(event, { asDrafts: true })}>${DRAFTS} drafts<//>`}
        </div>
        <div class="below">
          <${Tabs} name="count" label="How many variations" options=${[1, 2, 3, 4].map(n => [n, `${n}×`])} chosen=${count} choose=${setCount} />
          ${changed && html`<${Button} class="quiet" icon="again" onClick=${reset}>Reset the settings<//>`}
        </div>
      </div>
    </form>`;
}

/** Take files that are dropped or pasted anywhere on the page, unless a control took them. */
function useFiles(take) {
  const latest = useRef(take);
  latest.current = take;
  useEffect(() => {
    const over = event => event.preventDefault(); // else the browser leaves the page to show the file
    const got = transfer => event => {
      const files = [...(event[transfer]?.files ?? [])];
      if (event.defaultPrevented || !files.length) return;
      event.preventDefault();
      latest.current(files);
    };
    const events = { dragover: over, drop: got("dataTransfer"), paste: got("clipboardData") };
    for (const [name, heard] of Object.entries(events)) document.addEventListener(name, heard);
    return () => { for (const [name, heard] of Object.entries(events)) document.removeEventListener(name, heard); };
  }, []);
}

/** Fit the settings that nobody chose to a given picture or clip: the size of drawn paths, the length, and the part of a retake. */
function useFit(fields, values, change) {
  const file = ["reference_video", "input_reference", "keyframes", "sound"].filter(name => fields.some(field => field.name === name))
    .map(name => (name === "keyframes" ? values.keyframes?.[0]?.image_url : values[name])).find(Boolean);
  const last = useRef({}); // what an earlier file or task set, nobody chose either
  const spanned = useRef(); // the clip that has its span already
  useEffect(() => {
    let left = false;
    const fit = shape => {
      if (left) return;
      const stays = name => file === spanned.current && name.endsWith("_seconds");
      const stale = Object.keys(last.current).filter(name => last.current[name] === values[name] && !stays(name));
      const undone = Object.fromEntries(stale.map(name => [name, undefined]));
      const changes = { ...undone, ...fitted(fields, { ...values, ...undone }, file === values.sound ? {} : shape) };
      [last.current, spanned.current] = [{ ...last.current, ...changes }, file];
      change(changes);
    };
    if (file) shapeOf(file).then(fit, () => {}); // what cannot be read, the server refuses
    return () => { left = true; };
  }, [file, fields]);
}

async function shapeOf(file) {
  if (mediumOf(file) === "image") return createImageBitmap(file);
  const video = document.createElement("video"), url = URL.createObjectURL(file);
  try {
    await new Promise((loaded, failed) => Object.assign(video, { onloadedmetadata: loaded, onerror: failed, src: url }));
    return { width: video.videoWidth, height: video.videoHeight, seconds: video.duration };
  } finally {
    URL.revokeObjectURL(url);
  }
}

/** Missing fields are reported after the first try. The server's error is shown where the page has none. */
function shownFaults({ wrong, tried, planProblem, refusal, fields }) {
  const own = Object.fromEntries(Object.entries(wrong).filter(([, { missing }]) => tried || !missing));
  const path = planProblem && placeOf(planProblem.param);
  const servers = Object.entries({ ...(path ? { [path]: planProblem } : {}), ...refusal.faults });
  return { ...Object.fromEntries(servers.map(([at, { message }]) => [at, { message: withLabels(message, fields) }])), ...own };
}

/** A message of the server, which names files and their settings as the form does: input_reference is "First frame". */
function withLabels(message, fields) {
  const labels = new Map(fields.filter(({ name }) => groupOf(name) === GIVEN).map(({ name, label }) => [name, `“${label}”`]));
  return message.replace(/\b[a-z]+(_[a-z]+)+\b(?!=)/g, name => labels.get(name) ?? name);
}

/** Post a body once for each variation, with seeds that follow each other where one is given, else with the server's.
 *
 * A retry after a lost answer goes on where it broke off, with the same idempotency keys, so that no video is made twice. */
async function createAll(body, count, attempt) {
  const asked = JSON.stringify([body.record, count]);
  if (attempt.asked !== asked || attempt.files !== body.files) {
    Object.assign(attempt, { asked, files: body.files, videos: [], keys: Array.from({ length: count }, randomKey) });
  }
  while (attempt.videos.length < count) {
    const place = attempt.videos.length, { seed, ...record } = body.record;
    const { headers, ...request } = requestOf({ ...body, record: seed === undefined ? record : { ...record, seed: seed + place } });
    const options = { method: "POST", ...request, headers: { ...headers, "idempotency-key": attempt.keys[place] } };
    attempt.videos.push(await (await call("v1/videos", options)).json());
  }
  attempt.asked = undefined;
  return attempt.videos;
}

const randomKey = () => Array.from(crypto.getRandomValues(new Uint8Array(16)), byte => byte.toString(16).padStart(2, "0")).join("");

function Prompt({ draft, setDraft, family, fault, warnings = [] }) {
  const [open, setOpen] = useState(false), input = useRef(null);
  const ideas = ideasOf(family), [{ text: example, ...tongue }] = ideas;
  const set = prompt => setDraft(old => ({ ...old, prompt }));
  const use = idea => { set(idea); setOpen(false); input.current.focus(); };
  return html`
    <div class="field prompt-field ${fault ? "wrong" : ""}">
      <div class="label"><label for="field-prompt">What should happen?</label>
        <${Button} class="quiet" aria-expanded=${String(open)} onClick=${() => setOpen(!open)}>Ideas<//></div>
      ${open && html`<${Ideas} ideas=${ideas} use=${use} />`}
      <textarea id="field-prompt" ref=${input} data-path="prompt" rows="3" value=${draft.prompt} placeholder=${example} aria-required="true"
        ...${draft.prompt ? { dir: "auto" } : tongue} ...${faultAttributes(fault, "field-prompt-fault")}
        onInput=${e => set(e.target.value)}></textarea>
      ${fault && html`<p class="fault" id="field-prompt-fault">${fault.message}</p>`}
      <${Warnings} of=${warnings} />
    </div>`;
}

const Model = ({ families, family, choose }) => html`
  <${Select} id="field-model" label="Model" data-path="model" value=${family.id} options=${families.map(({ id }) => [id, id])} choose=${choose} />`;

/** Every pipeline by its name, for those that no task stands for. */
const Pipeline = ({ family, pipeline, choose }) => html`
  <div class="field">
    <${Select} id="field-pipeline" label="Pipeline" data-path="pipeline" aria-describedby="pipeline-help" value=${pipeline}
      options=${Object.keys(family.pipelines).map(name => [name, words(name)])} choose=${choose} />
    <p class="help" id="pipeline-help">${family.pipelines[pipeline].description}</p>
  </div>`;
