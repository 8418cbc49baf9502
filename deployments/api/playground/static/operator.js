// The operator's page: pause and drain, failures to retry, all tenants' jobs, and the log of acts
import { Card } from "./analytics.js";
import { read, send, wantKey } from "./api.js";
import { Filters, given } from "./filters.js";
import { useKept, usePolling } from "./hooks.js";
import { HOLDS } from "./job.js";
import { Name, Table, heads, names } from "./table.js";
import { Button, Dialog, count, html, shortId, useEffect, useRef, useState, words } from "./view.js";

const POLL_MILLISECONDS = 5000;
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
  { name: "until", label: "Until" },
];

const timeOf = seconds =>
  new Date(1000 * seconds).toLocaleString(undefined, { dateStyle: "short", timeStyle: "medium" });
const describe = filters => Object.entries(filters).map(pair => pair.join(": ")).join(", ");
const amountOf = ({ jobs, batches }) =>
  count(jobs, "job") + (batches ? ` and ${count(batches, "batch", "batches")}` : "");

/** `detail`: the id of a job to list, or its beginning. */
export function Operator({ detail, renewGraph }) {
  const [filters, setFilters] = useKept("operator filters", {});
  const [question, setQuestion] = useState(null);
  const [outcome, setOutcome] = useState({}); // of the last act: a new one reloads all lists
  const { value: status, error } = useLive("status", {}, outcome);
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
    const counted = await send(`v1/operator/${action}`, { ...selection, all: true, dry_run: true });
    setQuestion({ action, selection, counted });
  });
  const confirm = () => {
    setQuestion(null);
    setOutcome({ text: "Working…" });
    perform(async () => `${amountOf(await changeAll(question))} ${DONE[question.action]}.`);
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
        ${outcome.fault && html`<p class="alert">${outcome.fault.message}</p>`}
      </div>
      ${status && html`
        <div class="halves">
          <${Card} id="failed" title="Failed jobs"><${Failures} rows=${status.failures} ...${acts} /><//>
          <${Card} id="live" title="Live jobs"><${Tenants} rows=${status.tenants} ...${acts} /><//>
        </div>
        <${Card} id="jobs" title="Jobs of all tenants">
          <${Filters} fields=${FIELDS} values=${filters} apply=${setFilters} />
          <${Jobs} key=${describe(filters)} filters=${filters} version=${outcome} ...${acts} />
        <//>
        <${Card} id="acts" title="Log of operators"><${Log} version=${outcome} /><//>`}
      ${question && html`
        <${Question} ...${question} onYes=${confirm} onClose=${() => setQuestion(null)} />`}
    </main>`;
}

/** Poll a route, and ask at once when the query or `version` changes. Late answers are dropped. */
function useLive(route, query, version) {
  const path = `v1/operator/${route}?${new URLSearchParams(given(query))}`;
  const [result, setResult] = useState({});
  const asked = useRef(0);
  const look = async () => {
    const number = ++asked.current;
    const found = await read(path, { quiet: true }).then(value => ({ value }), error => ({ error }));
    if (number === asked.current) setResult(found);
  };
  useEffect(() => { if (asked.current) look(); }, [path, version]);
  usePolling(look, POLL_MILLISECONDS);
  return result;
}

/** Cancel or retry page after page, and add up the answers. */
async function changeAll({ action, selection }) {
  const total = { jobs: 0, batches: 0 };
  let after = null;
  do {
    const page = await send(`v1/operator/${action}`, { ...selection, all: true, after });
    total.jobs += page.jobs;
    total.batches += page.batches;
    after = page.next_after;
  } while (after);
  return total;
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

/** A list of the server as a table, with buttons for its other pages. */
function Paged({ route, query = {}, version, label, head, row, children }) {
  const [kept, keep] = useKept(`operator pages of ${route}`, {});
  const cursors = kept.query === describe(query) ? kept.cursors : [];
  const setCursors = next => keep({ query: describe(query), cursors: next });
  const { value: page, error } = useLive(route, { ...query, after: cursors.at(-1) }, version);
  const toNewest = cursors.length > 0 && html`
    <p class="hint">Page ${cursors.length + 1} <${Button} class="quiet" onClick=${() => setCursors([])}>Show the newest<//></p>`;
  if (error) return html`${toNewest}<p class="alert" role="alert">${error.message}</p>`;
  if (!page) return html`<p class="hint">Loading…</p>`;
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

function Jobs({ filters, version, propose }) {
  const [shown, show] = useState(null);
  const allows = statuses => !filters.status || statuses.includes(filters.status);
  const head = [names("Id", "Status", "Created", "Tenant", "Model", "Prompt"), actionsHead()];
  const row = job => html`<${JobRow} key=${job.id} job=${job} show=${show} propose=${propose} />`;
  return html`
    <${Paged} route="jobs" query=${filters} version=${version} label="Jobs" head=${head} row=${row}>
      ${allows(RETRYABLE) && html`
        <${Button} onClick=${() => propose("retry", filters)}>Retry all that match<//>`}
      ${allows(LIVE) && !filters.error && html`
        <${Button} onClick=${() => propose("cancel", filters)}>Cancel all that match<//>`}
    <//>
    ${shown && html`<${Details} job=${shown} onClose=${() => show(null)} />`}`;
}

function JobRow({ job, show, propose }) {
  const canRetry = RETRYABLE.includes(job.status) && !job.in_batch;
  const action = LIVE.includes(job.status) ? "cancel" : canRetry && "retry";
  const act = () => propose(action, { ids: [job.id] });
  return html`
    <tr>
      <th scope="row"><a class="id" href="#graph/${job.id}" title="Timeline of ${job.id}">${shortId(job.id)}</a></th>
      <td class="name status ${job.error ? "bad" : ""}">${words(job.status)}<small>${job.error?.code ?? HOLDS[job.queue_hold]}</small></td>
      <td class="name time">${timeOf(job.created_at)}</td>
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

function Log({ version }) {
  const head = [names("Time", "Key", "Action", "Selection"), heads("Changed")];
  const row = act => html`
    <tr key=${act.id}>
      <th scope="row" class="time">${timeOf(act.created_at)}</th>
      <${Name}>${act.key ?? "none"}<small>${act.key_name}</small><//>
      <${Name}>${words(act.action)}<//>
      <td class="name cut">${describe(act.selection) && html`<div>${describe(act.selection)}</div>`}</td>
      <td>${act.action in DONE && act.changed.length}</td>
    </tr>`;
  return html`<${Paged} route="log" version=${version} label="Acts" head=${head} row=${row} />`;
}

function Question({ action, selection, counted, onYes, onClose }) {
  const isEmpty = !counted.jobs && !counted.batches;
  const order = `${words(action)} ${amountOf(counted)}`;
  const style = action === "cancel" ? "danger" : "primary";
  return html`
    <${Dialog} label=${isEmpty ? `No such job can be ${DONE[action]}` : `${order}?`} onClose=${onClose}>
      <p>${describe(selection) || "Of all tenants and models."}</p>
      <div class="actions">
        <${Button} onClick=${onClose}>Back<//>
        ${!isEmpty && html`<${Button} class=${style} onClick=${onYes}>${order}<//>`}
      </div>
    <//>`;
}
