// The operator's page: pause and drain, failures to retry, all tenants' jobs, and the log of acts
import { Card } from "./analytics.js";
import { read, send, wantKey } from "./api.js";
import { Filters, given } from "./filters.js";
import { useKept, usePolled, useResult } from "./hooks.js";
import { HOLDS } from "./job.js";
import { Name, Table, heads, names } from "./table.js";
import { ZONE, timeOf, withZone } from "./times.js";
import { Alert, Button, Dialog, count, html, shortId, useEffect, useRef, useState, words } from "./view.js";

const POLL_MILLISECONDS = 5000;
const MAX_IDS = 500; // of one request
const NAMES = ["tenant", "key", "user", "model", "error"]; // the filters that v1/names checks
const LIVE = ["queued", "in_progress"];
const RETRYABLE = ["failed", "cancelled"];
const DONE = { cancel: "cancelled", retry: "retried" };
const FIELDS = [
  { name: "id", label: "Job id", placeholder: "video_20c9…" },
  { name: "tenant", label: "Tenant" },
  { name: "model", label: "Model" },
  { name: "status", label: "Status", options: [...LIVE, "completed", ...RETRYABLE] },
  { name: "error", label: "Error code" },
  { name: "key", label: "Key id" },
  { name: "user", label: "End user" },
  { name: "since", label: "Since", placeholder: "such as 2h" },
  { name: "until", label: "Until", placeholder: "2026-11-30" },
];

const describe = filters => Object.entries(filters).map(pair => pair.join(": ")).join(", ");
const amountOf = ({ jobs, batches }) =>
  count(jobs, "job") + (batches ? ` and ${count(batches, "batch", "batches")}` : "");

/** `detail`: the id of a job to list, or its beginning. */
export function Operator({ detail, renewGraph }) {
  const [filters, setFilters] = useKept("operator filters", {});
  const [question, setQuestion] = useState(null);
  const [outcome, setOutcome] = useState({}); // of the last act: a new one reloads all lists
  const { value: status, problem: error } = usePolled("v1/operator/status", POLL_MILLISECONDS, outcome);
  const title = useRef(null);
  useEffect(() => title.current.focus(), []);
  useEffect(() => {
    if (!detail) return;
    setFilters({ id: detail });
    location.replace("#operator"); // or Back would undo the filters that are chosen next
  }, [detail]);

  const perform = act => act().then(text => setOutcome({ text }), fault => setOutcome({ fault }));
  const set = (name, isOn) => perform(async () => {
    await read(`v1/operator/${name}`, { method: isOn ? "POST" : "DELETE" });
    renewGraph();
  });
  const propose = (action, selection) => perform(async () => {
    // Unless they are named, the server leaves out the cancelled jobs that the table shows.
    const isUnnamed = action === "retry" && !(selection.ids || selection.status || selection.error);
    const selections = isUnnamed ? [selection, { ...selection, status: "cancelled" }] : [selection];
    const find = async each => ({ selection: each, ...await send(`v1/operator/${action}`, { ...each, all: true, dry_run: true }) });
    setQuestion({ action, parts: await Promise.all(selections.map(find)) });
  });
  const confirm = parts => {
    setQuestion(null);
    setOutcome({ text: "Working…" });
    changeAll(question.action, parts).then(setOutcome);
  };
  const acts = { propose, filter: setFilters };

  return html`
    <main class="analytics operator">
      <div class="over">
        <h2 tabindex="-1" ref=${title}>Operator <small>${status && stateOf(status)}</small></h2>
        ${status && html`<${Switches} ...${status} set=${set} />`}
      </div>
      ${error && html`
        <p class="alert" role="alert">
          ${error.message} ${error.status === 403 && html`<${Button} onClick=${wantKey}>Enter a key<//>`}
        </p>`}
      <div class="outcome" role="status">
        ${outcome.text && html`<p class="banner">${outcome.text}</p>`}
        ${outcome.fault && html`
          <p class="alert">${outcome.fault.message} <${Button} class="quiet" onClick=${() => setOutcome({})}>Dismiss<//></p>`}
      </div>
      ${status && html`
        <div class="halves">
          <${Card} id="failed" title="Failed jobs"><${Failures} rows=${status.failures} ...${acts} /><//>
          <${Card} id="live" title="Live jobs"><${Tenants} rows=${status.tenants} ...${acts} /><//>
        </div>
        <${Card} id="jobs" title="Jobs of all tenants">
          <${Jobs} filters=${filters} version=${outcome} ...${acts} />
        <//>
        <${Card} id="acts" title="Log of operators"><${Log} version=${outcome} /><//>`}
      ${question && html`
        <${Question} ...${question} onYes=${confirm} onClose=${() => setQuestion(null)} />`}
    </main>`;
}

/** Cancel or retry the jobs that dry runs have found, and no other. Returns a `text` on what was changed, and perhaps a `fault`. */
async function changeAll(action, parts) {
  const total = { jobs: 0, batches: 0 }, told = () => `${amountOf(total)} ${DONE[action]}.`;
  try {
    for (const { selection, ids } of parts) {
      for (let at = 0, after = null; at < ids.length; at += after ? 0 : MAX_IDS) {
        const page = await send(`v1/operator/${action}`, { ...selection, all: true, confirmed: ids.slice(at, at + MAX_IDS), after });
        total.jobs += page.jobs;
        total.batches += page.batches;
        after = page.next_after;
      }
    }
  } catch (fault) {
    return { text: total.jobs + total.batches > 0 && `${told()} Then it broke off.`, fault };
  }
  const others = sumOf(parts).jobs - total.jobs;
  return { text: others ? `${told()} ${count(others, "job")} had changed meanwhile.` : told() };
}

const sumOf = parts => parts.reduce((sum, part) => ({ jobs: sum.jobs + part.jobs, batches: sum.batches + part.batches }), { jobs: 0, batches: 0 });

/** Typed filters as the routes take them: times with their zone, and names as the server has them. Throws for an unknown name. */
async function selectionOf({ since, until, ...typed }, signal) {
  const times = { since: since && withZone(since), until: until && withZone(until, { isEnd: true }) };
  const asked = given(Object.fromEntries(NAMES.map(name => [name, typed[name]])));
  try {
    const found = Object.keys(asked).length ? await read(`v1/names?${new URLSearchParams(asked)}`, { quiet: true, signal }) : {};
    return given({ ...typed, ...found, ...times });
  } catch (problem) {
    const meant = problem.suggestion, mistyped = asked[problem.param];
    if (!meant || meant === mistyped || meant.toLowerCase() !== mistyped?.toLowerCase()) throw problem;
    return selectionOf({ ...typed, since, until, [problem.param]: meant }, signal); // only its case differs
  }
}

function stateOf({ paused, paused_at: since, draining, held_jobs: held, claimed_jobs: claimed, held_tenants: tenants }) {
  const states = [
    paused && `Paused since ${timeOf(since)}: new jobs wait.`,
    draining && (held === 0 ? "Drained: this cluster can be stopped." : "This cluster is draining."),
    tenants.length > 0 && `On hold, with max_running 0: ${tenants.join(", ")}.`,
    `Working on ${count(claimed, "job")}.`,
  ];
  return states.filter(Boolean).join(" ");
}

const Switches = ({ paused, draining, set }) => html`
  <${Button} class=${paused ? "primary" : ""} onClick=${() => set("pause", !paused)}>
    ${paused ? "Resume the queue" : "Pause the queue"}
  <//>
  <${Button} class=${draining ? "primary" : ""} onClick=${() => set("drain", !draining)}>
    ${draining ? "Undo the drain" : "Drain this cluster"}
  <//>`;

const actionsHead = () => html`<th scope="col"><span class="away">Actions</span></th>`;
const RowButton = ({ text, of, onClick }) => html`
  <${Button} class="quiet" aria-label="${text} ${of}" onClick=${onClick}>${text}<//>`;

function Failures({ rows, propose, filter }) {
  if (!rows.length) return html`<p class="hint">There are none to retry.</p>`;
  const head = [heads("Error and model", "Jobs"), actionsHead()];
  return html`
    <${Table} alone label="By error and model" heads=${head}>
      ${rows.map(({ error, model, jobs }) => html`
        <tr key="${error} ${model}">
          <th scope="row">${error}<small>${model}</small></th><td>${jobs}</td>
          <td class="buttons">
            <${RowButton} text="List" of="${error} of ${model}" onClick=${() => filter({ error, model })} />
            <${RowButton} text="Retry" of="${error} of ${model}"
              onClick=${() => propose("retry", { error, model })} />
          </td>
        </tr>`)}
    <//>`;
}

function Tenants({ rows, propose, filter }) {
  if (!rows.length) return html`<p class="hint">No job waits or runs.</p>`;
  const head = [heads("Tenant", "Queued", "Running"), actionsHead()];
  return html`
    <${Table} alone label="By tenant" heads=${head}>
      ${rows.map(({ tenant, queued, in_progress: running }) => html`
        <tr key=${tenant}>
          <th scope="row">${tenant}</th><td>${queued}</td><td>${running}</td>
          <td class="buttons">
            <${RowButton} text="List" of="jobs of ${tenant}" onClick=${() => filter({ tenant })} />
            <${RowButton} text="Cancel" of="jobs of ${tenant}"
              onClick=${() => propose("cancel", { tenant })} />
          </td>
        </tr>`)}
    <//>`;
}

/** A page of one of the server's lists, with the `cursors` of the pages before it. Without a `query` nothing is asked. */
function usePages(route, query, version) {
  const [kept, keep] = useKept(`operator pages of ${route}`, {}), asked = query && describe(query);
  const cursors = asked !== undefined && kept.query === asked ? kept.cursors : [];
  const path = query && `v1/operator/${route}?${new URLSearchParams(given({ ...query, after: cursors.at(-1) }))}`;
  const { value: page, problem } = usePolled(path, POLL_MILLISECONDS, version);
  return { page, problem, cursors, setCursors: next => keep({ query: asked, cursors: next }) };
}

/** Such a page as a table, with buttons for the others. Its `problem` is shown above. */
function Paged({ page, problem, cursors, setCursors, label, head, row, children }) {
  const toNewest = cursors.length > 0 && html`
    <p class="hint">Page ${cursors.length + 1} <${Button} class="quiet" onClick=${() => setCursors([])}>Show the newest<//></p>`;
  if (!page) return problem ? toNewest : html`<p class="hint">Loading…</p>`;
  const newer = () => setCursors(cursors.slice(0, -1));
  const older = () => setCursors([...cursors, page.last_id]);
  return html`
    ${toNewest}
    ${page.data.length
      ? html`<${Table} alone label=${label} heads=${head}>${page.data.map(row)}<//>`
      : html`<p class="hint">There are none.</p>`}
    <div class="actions">
      ${page.data.length > 0 && children}
      ${cursors.length > 0 && html`<${Button} class="quiet" onClick=${newer}>Newer<//>`}
      ${page.has_more && html`<${Button} class="quiet" onClick=${older}>Older<//>`}
    </div>`;
}

/** The table, and the acts below it, take one and the same selection. */
function Jobs({ filters, filter, version, propose }) {
  const [shown, show] = useState(null);
  const { value: selection, error } = useResult(signal => selectionOf(filters, signal), [filters]);
  const pages = usePages("jobs", selection, version), problem = error ?? pages.problem;
  const allows = statuses => !filters.status || statuses.includes(filters.status);
  const head = [names("Id", "Status", "Time", "Tenant", "Model", "Prompt"), actionsHead()];
  const row = job => html`<${JobRow} key=${job.id} job=${job} show=${show} propose=${propose} />`;
  return html`
    <${Filters} fields=${FIELDS} values=${filters} apply=${filter} problem=${problem} />
    <p class="help">Times are those of ${ZONE}, also in Since and Until: when a job ended, or when a live one was created.</p>
    <${Paged} ...${pages} problem=${problem} label="Jobs" head=${head} row=${row}>
      ${allows(RETRYABLE) && html`
        <${Button} onClick=${() => propose("retry", selection)}>Retry all that match<//>`}
      ${allows(LIVE) && !filters.error && html`
        <${Button} onClick=${() => propose("cancel", selection)}>Cancel all that match<//>`}
    <//>
    ${shown && html`<${Details} job=${pages.page?.data.find(({ id }) => id === shown.id) ?? shown} onClose=${() => show(null)} />`}`;
}

function JobRow({ job, show, propose }) {
  const canRetry = RETRYABLE.includes(job.status) && !job.in_batch;
  const action = LIVE.includes(job.status) ? "cancel" : canRetry && "retry";
  const act = () => propose(action, { ids: [job.id] });
  return html`
    <tr>
      <th scope="row"><a class="id" href="#graph/${job.id}" title="Timeline of ${job.id}">${shortId(job.id)}</a></th>
      <td class="name status ${job.error ? "bad" : ""}">${words(job.status)}<small>${job.error?.code ?? HOLDS[job.queue_hold]}</small></td>
      <td class="name time">${timeOf(job.ended_at ?? job.created_at)}</td>
      <${Name}>${job.tenant}<//>
      <${Name}>${job.model}<//>
      <td class="name cut"><div>${job.prompt}</div></td>
      <td class="buttons">
        ${action && html`<${RowButton} text=${words(action)} of=${job.id} onClick=${act} />`}
        <${RowButton} text="Show" of=${job.id} onClick=${() => show(job)} />
      </td>
    </tr>`;
}

function Details({ job, onClose }) {
  const facts = given({
    Id: html`<code class="id">${job.id}</code>`,
    Tenant: job.tenant,
    Key: job.key,
    "End user": job.user,
    Model: `${job.model}/${job.pipeline}`,
    Size: job.size && `${job.size}, ${count(job.num_frames, "frame")}`,
    Attempts: job.attempts,
    Created: timeOf(job.created_at),
    Retried: job.retried_at && timeOf(job.retried_at),
    Ended: job.ended_at && timeOf(job.ended_at),
  });
  return html`
    <${Dialog} label=${words(job.status)} onClose=${onClose}>
      <p class="prompt">${job.prompt}</p>
      ${job.error && html`<p class="alert">${job.error.code}: ${job.error.message}</p>`}
      <dl class="facts">
        ${Object.entries(facts).map(([name, fact]) => html`<div><dt>${name}</dt><dd>${fact}</dd></div>`)}
      </dl>
      <div class="actions">
        <${Button} onClick=${onClose}>Close<//>
        <a class="button" href="#graph/${job.id}">Timeline</a>
      </div>
    <//>`;
}

const Changed = ({ ids }) => html`
  <details class="changed">
    <summary>${ids.length}</summary>
    ${ids.map(id => (id.startsWith("video_") ? html`<a class="id" href="#operator/${id}">${shortId(id)}</a>` : html`<code>${shortId(id)}</code>`))}
  </details>`;

function Log({ version }) {
  const [hasReads, setReads] = useKept("operator reads", false);
  const pages = usePages("log", { reads: String(hasReads) }, version);
  const head = [names("Time", "Key", "Action", "Selection"), heads("Changed")];
  const row = act => html`
    <tr key=${act.id}>
      <th scope="row" class="time">${timeOf(act.created_at)}</th>
      <${Name}>${act.key ?? "none"}<small>${act.key_name}</small><//>
      <${Name}>${words(act.action)}<//>
      <td class="name cut">${describe(act.selection) && html`<div>${describe(act.selection)}</div>`}</td>
      <td>${act.changed.length > 0 ? html`<${Changed} ids=${act.changed} />` : act.action in DONE && 0}</td>
    </tr>`;
  return html`
    <label class="toggle"><input type="checkbox" checked=${hasReads} onChange=${() => setReads(!hasReads)} />Also who has looked at jobs</label>
    <${Alert} problem=${pages.problem} />
    <${Paged} ...${pages} label="Acts" head=${head} row=${row} />`;
}

/** `parts`: what dry runs have found. A second one has the cancelled jobs, which a retry may leave out. */
function Question({ action, parts, onYes, onClose }) {
  const all = sumOf(parts), [first, cancelled] = parts, { selection } = first;
  const isEmpty = !all.jobs && !all.batches;
  const order = `${words(action)} ${amountOf(all)}`;
  const style = action === "cancel" ? "danger" : "primary";
  const leftOut = `Jobs of batches and expired jobs are left out${selection.ids || selection.error ? "" : ", and so are those that moderation has refused"}.`;
  return html`
    <${Dialog} label=${isEmpty ? `No such job can be ${DONE[action]}` : `${order}?`} onClose=${onClose}>
      <p>${describe(selection) || "Of all tenants and models."}</p>
      ${cancelled?.jobs > 0 && html`<p>${first.jobs} failed, and ${cancelled.jobs} cancelled by an operator or a tenant.</p>`}
      ${all.batches > 0 && html`<p>A cancelled batch cannot be restarted.</p>`}
      ${action === "retry" && html`<p class="help">${leftOut}</p>`}
      <div class="actions">
        <${Button} onClick=${onClose}>Back<//>
        ${first.jobs > 0 && cancelled?.jobs > 0 && html`<${Button} onClick=${() => onYes([first])}>Retry only the ${first.jobs} failed<//>`}
        ${!isEmpty && html`<${Button} class=${style} onClick=${() => onYes(parts)}>${order}<//>`}
      </div>
    <//>`;
}
