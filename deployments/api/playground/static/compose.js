// The form that creates videos from a draft (model, pipeline, prompt, values), with its errors and its plan
import { Problem, persist, randomKey, read, send } from "./api.js";
import { Expected } from "./expected.js";
import { FRAME_NAME, beginningAt, makeFrame, stillFor } from "./firstframe.js";
import { Given, Settings, focusField } from "./form.js";
import { useResult } from "./hooks.js";
import { ideasOf, isDemo } from "./ideas.js";
import { keep, recall } from "./kept.js";
import { mediumOf, smallCopy } from "./pictures.js";
import { Sample } from "./samples.js";
import { GIVEN, SHAPING, bodyOf, check, fieldsOf, fitted, groupOf, makesStills, placeOf, requestOf, snapped } from "./schema.js";
import { Snippets } from "./snippets.js";
import { TASKS, hasSpeeds, speedOf, taskOf, tasksOf, withFiles, withTask } from "./tasks.js";
import {
  ActButton, Alert, Button, Ideas, NARROW, Select, Tabs, Warnings, faultAttributes, html, useAct, useEffect, useLayoutEffect, useMemo, useRef,
  useState, words,
} from "./view.js";

const PLANNING_DELAY = 400; // ms after the last key
const PLANNING_BYTES = 4_000_000; // larger bodies are not sent just for a plan
const DRAFTS = 4; // rough videos to choose from

const emptyDraft = family => ({ model: family.id, task: "text", pipeline: family.default_pipeline, prompt: "", values: {} });
const holdsFile = value => value instanceof Blob || (Array.isArray(value) && value.some(row => row && Object.values(row).some(holdsFile)));

/** What the user has put into the form. It outlasts a reload, but for its files. */
export function useKeptDraft(families, form) {
  const [draft, setDraft] = useState(() => form.draft ?? recall("draft") ?? emptyDraft(families[0]));
  form.draft = draft;
  useLayoutEffect(() => {
    const plain = Object.entries(draft.values).filter(([, value]) => !holdsFile(value));
    keep("draft", { ...draft, values: Object.fromEntries(plain), hasLostFiles: plain.length < Object.keys(draft.values).length });
  }, [draft]);
  return [draft, setDraft];
}

/** Derive from a draft everything that the page shows of it. A new `completed` video renews its expected time. */
export function useDraft(families, draft, completed) {
  const family = families.find(({ id }) => id === draft.model) ?? families[0];
  const pipeline = draft.pipeline in family.pipelines ? draft.pipeline : family.default_pipeline;
  const task = taskOf({ ...draft, pipeline }, family);
  const choices = [draft.values.reference_shows, ...SHAPING.map(name => Boolean(draft.values[name]))];
  const fields = useMemo(() => fieldsOf(family, pipeline, TASKS[task], draft.values), [family, pipeline, task, ...choices]);
  const values = useFitted(fields, draft.values), inputs = [fields, values, draft.prompt];
  const body = useMemo(() => bodyOf(fields, values, { model: `${family.id}/${pipeline}`, prompt: draft.prompt }), inputs);
  const wrong = useMemo(() => ({ ...promptFault(draft.prompt, family.limits), ...check(fields, values) }), inputs);
  const still = useMemo(() => stillFor({ family, task, fields, body }, values), [body]); // what has to be made first
  return { family, pipeline, task, fields, values, body, still, wrong, ...usePlan(still ?? body, wrong, ideasOf(family)[0].text, completed) };
}

function promptFault(prompt, limits) {
  const size = new TextEncoder().encode(prompt).length;
  if (!prompt.trim()) return { prompt: { missing: true, message: "Say what the video shows." } };
  return size > limits.max_prompt_bytes ? { prompt: { message: `At most ${limits.max_prompt_bytes} bytes, got ${size}.` } } : {};
}

const haveSameFiles = ({ files: one }, { files: other }) => Object.keys({ ...one, ...other }).every(name => one[name] === other[name]);

/** Ask the server for the plan or its error, a moment after the last change, unless the form has errors itself.
 *
 * The last answer stays while settings are typed, but says nothing about another model or other files. */
function usePlan(body, wrong, example, completed) {
  const [answer, setAnswer] = useState(null);
  const fine = Object.keys(wrong).every(path => path === "prompt");
  useEffect(() => {
    const stop = new AbortController();
    if (!fine) return setAnswer(null);
    const record = { ...body.record, prompt: body.record.prompt.trim() ? body.record.prompt : example };
    const report = ({ value, error }) => setAnswer({ body, plan: value, planProblem: error });
    const timer = setTimeout(persist, PLANNING_DELAY, signal => planOf(record, body.files, signal), report, stop.signal);
    return () => { clearTimeout(timer); stop.abort(); };
  }, [body, completed]);
  const isOfThis = answer?.body.record.model === body.record.model && haveSameFiles(answer.body, body);
  if (!isOfThis) return {};
  const plannedSize = answer.body.record.size === body.record.size ? answer.plan?.size : undefined;
  return { plan: answer.plan, planProblem: answer.planProblem, plannedSize };
}

const areLarge = files => Object.values(files).reduce((sum, { size }) => sum + size, 0) > PLANNING_BYTES;

/** Ask for a plan, which needs only the proportions of large photos. Nothing if the files stay too large. */
async function planOf(record, given, signal) {
  await Promise.all(Object.entries(given).map(checkFile));
  const files = { ...given };
  if (areLarge(given)) for (const name in given) files[name] = await smallCopy(given[name]);
  if (areLarge(files)) return undefined;
  return read("v1/plans", { method: "POST", quiet: true, signal, ...requestOf({ record, files }) });
}

/** `onMade` is called with the new videos. */
export function Composer({ families, draft, setDraft, made, graph, onMade }) {
  const { family, pipeline, task, fields, values, body, still, wrong, plan, planProblem, plannedSize } = made;
  const [tried, setTried] = useState(false), [framing, setFraming] = useState(null); // the id of the job that makes a first frame
  const attempt = useRef({}), [count, setCount] = useState(1), [wide] = useState(innerWidth >= NARROW);
  useFiles(files => setDraft(old => withFiles(old, family, files)));
  const set = (name, value) => setDraft(old => ({ ...old, values: { ...old.values, [name]: value } }));
  useEffect(() => { // another task or model makes other lengths
    const length = fields.find(({ name }) => name === "num_frames"), frames = draft.values.num_frames;
    if (length && snapped(length.schema, frames) !== frames) set("num_frames", snapped(length.schema, frames));
  }, [fields]);
  // Only a flat thing can be moved to where a path begins. With other models one sees the frame first, and then draws.
  const isFrameFirst = Boolean(still) && !isDemo(family), start = task === "draw" && isDemo(family) && values.tracks?.[0]?.[0];
  const moved = async frame => (frame && start ? beginningAt(frame, start) : frame);
  const { value: shownFrame } = useResult(() => moved(values.input_reference), [values.input_reference, String(start)]);
  useEffect(() => { if (shownFrame && shownFrame !== values.input_reference) set("input_reference", shownFrame); }, [shownFrame]);
  const framed = async () => {
    const frame = await moved(still ? await makeFrame(still, setFraming).finally(() => setFraming(null)) : body.files.input_reference);
    if (frame === body.files.input_reference) return body;
    set("input_reference", frame);
    return { ...body, files: { ...body.files, input_reference: frame } };
  };
  const { run, busy, problem } = useAct(async ({ asDrafts, isFrameOnly }) => {
    const asked = await framed();
    if (!isFrameOnly) {
      const [request, times] = asDrafts ? [{ ...asked, record: { ...asked.record, draft: true } }, DRAFTS] : [asked, count];
      onMade(await createAll(request, times, attempt.current));
    }
    setTried(false);
  });
  const [answered, setAnswered] = useState(); // an error after which the form was changed
  useLayoutEffect(() => setAnswered(problem), [body]);
  const isRefused = planProblem?.status === 400, problems = [isRefused && planProblem, problem !== answered && problem].filter(Boolean);
  const { faults, unplaced } = placeFaults({ wrong, tried, problems, fields, values });
  useEffect(() => {
    const place = problem && placeOf(problem.param, fields, values);
    if (place) focusField(place);
  }, [problem]);
  const submit = (event, { asDrafts = false, isFrameOnly = isFrameFirst } = {}) => {
    event.preventDefault();
    setTried(true);
    const [first] = Object.keys(wrong).filter(path => !isFrameOnly || !path.startsWith("tracks"));
    return first ? focusField(placeOf(first, fields, values)) : run({ asDrafts, isFrameOnly });
  };
  const changed = Object.values(draft.values).some(value => value !== undefined);
  const reset = () => setDraft(old => ({ ...old, values: {} }));
  const onKey = event => event.key === "Enter" && (event.ctrlKey || event.metaKey) && submit(event);
  const shared = { fields, values, faults, set, planned: plannedSize, sampling: plan?.sampling };
  const needsLook = fields.some(({ name }) => groupOf(name) !== GIVEN && Object.keys(faults).some(path => path.split(".")[0] === name));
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
      <${Sample} family=${family} task=${task} setDraft=${setDraft} />
      ${hasSpeeds(task, family) && html`
        <${Tabs} name="speed" label="Quality" chosen=${speedOf({ pipeline })} options=${[["fast", "Fast"], ["best", "Best"]]}
          choose=${speed => setDraft(old => withTask(old, family, task, speed))} />`}
      <details class="group settings" open=${wide}>
        <summary><span>Settings</span>${needsLook && html`<small class="bad">needs a look</small>`}</summary>
        <${Settings} ...${shared} more=${choice} />
      </details>
      <${Snippets} body=${still ?? body} fields=${fields} saveAs=${still ? FRAME_NAME : undefined} isImage=${makesStills(family)}>
        ${still && html`
          <p class="help">This is the request for the first frame. That of the video follows once the form has the frame.</p>
          ${!isFrameFirst && html`<${Button} onClick=${event => submit(event, { isFrameOnly: true })}>Create only the first frame<//>`}`}
      <//>
      <div class="send">
        <${Alert} problem=${unplaced} />
        <${Expected} plan=${still && !isFrameFirst ? undefined : plan} graph=${graph} times=${count}
          problem=${!isRefused && !unplaced && planProblem} />
        <div class="actions">
          <button class="primary" aria-busy=${String(busy)}>
            ${busy ? "Creating…" : isFrameFirst ? "Create the first frame" : count > 1 ? `Create ${count} variations` : `Create ${makesStills(family) ? "image" : "video"}`}</button>
          ${framing && html`
            <${ActButton} icon="close" aria-label="Cancel the first frame" act=${() => send(`v1/videos/${framing}/cancel`, {})}>Cancel<//>`}
          ${"draft" in family.pipelines[pipeline].fields.properties && !isFrameFirst && !framing && html`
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

/** The values, and where nobody chose any those that suit a given picture or clip: the size of drawn paths, and a retake's span. */
function useFitted(fields, values) {
  const file = ["reference_video", "input_reference", "keyframes"].filter(name => fields.some(field => field.name === name))
    .map(name => (name === "keyframes" ? values.keyframes?.[0]?.image_url : values[name])).find(Boolean);
  const { value: shape } = useResult(() => file && shapeOf(file), [file]); // what cannot be read, the server refuses
  return useMemo(() => ({ ...values, ...(shape && fitted(fields, values, shape)) }), [fields, values, shape]);
}

async function shapeOf(file) {
  if (mediumOf(file) === "image") return createImageBitmap(file).then(({ width, height }) => ({ width, height }));
  const video = document.createElement("video"), url = URL.createObjectURL(file);
  try {
    await new Promise((loaded, failed) => Object.assign(video, { onloadedmetadata: loaded, onerror: failed, src: url }));
    return { width: video.videoWidth, height: video.videoHeight, seconds: video.duration };
  } finally {
    URL.revokeObjectURL(url);
  }
}

/** Put each error at its control, as `faults`. One that has no control is `unplaced`, and is shown beside the button.
 *
 * Missing fields are reported after the first try. The server's `problems` are shown where the page has found nothing itself. */
function placeFaults({ wrong, tried, problems, fields, values }) {
  const own = Object.entries(wrong).filter(([, { missing }]) => tried || !missing).map(([param, { message }]) => ({ param, message }));
  const all = [...problems.map(({ param, message }) => ({ param, message: withLabels(message, fields) })), ...own];
  const placed = all.map(fault => [placeOf(fault.param, fields, values), fault]);
  return { faults: Object.fromEntries(placed.filter(([place]) => place)), unplaced: placed.findLast(([place]) => !place)?.[1] };
}

/** A message of the server, which names files and their settings as the form does: input_reference is "First frame". */
function withLabels(message, fields) {
  const labels = new Map(fields.filter(({ name }) => groupOf(name) === GIVEN).map(({ name, label }) => [name, `“${label}”`]));
  const counted = message.replace(/\bkeyframes\.(\d+)\b(?!\.)/g, (_, place) => `Keyframe ${Number(place) + 1}`);
  return counted.replace(/\b[a-z]+(_[a-z]+)+\b(?!=)/g, name => labels.get(name) ?? name);
}

/** Throw an error for a file that was moved or changed since it was chosen. Sending it would look like a lost connection. */
const checkFile = ([name, file]) => file.slice(0, 1).arrayBuffer().catch(() => {
  const param = name.replace(/_(\d+)_\w+$/, ".$1");
  throw new Problem(`${file.name} has changed or is gone since it was chosen. Choose it again.`, { status: 400, param });
});

/** Post a body once for each variation, with seeds that follow each other where one is given, else with the server's.
 *
 * A retry after a lost answer goes on where it broke off, with the same idempotency keys, so that no video is made twice. */
async function createAll(body, count, attempt) {
  const asked = JSON.stringify([body.record, count]);
  await Promise.all(Object.entries(body.files).map(checkFile));
  if (attempt.asked !== asked || !haveSameFiles(attempt, body)) {
    Object.assign(attempt, { asked, files: body.files, videos: [], keys: Array.from({ length: count }, randomKey) });
  }
  while (attempt.videos.length < count) {
    const place = attempt.videos.length, { seed, ...record } = body.record;
    const { headers, ...request } = requestOf({ ...body, record: seed === undefined ? record : { ...record, seed: seed + place } });
    const options = { method: "POST", ...request, headers: { ...headers, "idempotency-key": attempt.keys[place] } };
    attempt.videos.push(await read("v1/videos", options));
  }
  attempt.asked = undefined;
  return attempt.videos;
}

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
