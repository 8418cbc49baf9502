// The analytics page: jobs per day, times of stages, usage and failures, as tables with bars
import { read } from "./api.js";
import { useKept, useResult } from "./hooks.js";
import { Name, Table, heads, names } from "./table.js";
import { Alert, Button, Select, count, duration, html, useEffect, useRef, useState, words } from "./view.js";

const SPANS = [7, 30, 90, 400];
const ENDS = ["completed", "failed", "cancelled"];
const HEIGHT = 100; // of the chart of days, in SVG units

const dayOf = text => new Date(`${text}T00:00Z`).toLocaleDateString(undefined, { dateStyle: "medium", timeZone: "UTC" });
const sum = (rows, name) => rows.reduce((all, row) => all + row[name], 0);

export function Analytics({ graph }) {
  const [days, setDays] = useKept("analytics days", 30), [asked, ask] = useState(0), title = useRef(null);
  const { value: found, error } = useResult(signal => read(`v1/analytics?days=${days}`, { signal }), [days, asked]);
  useEffect(() => title.current.focus(), []);
  return html`
    <main class="analytics">
      <div class="over">
        <h2 tabindex="-1" ref=${title}>Analytics <small>${found && aboutOf(found)}</small></h2>
        <${Select} id="analytics-days" label="Look back" value=${days} options=${SPANS.map(span => [span, count(span, "day")])} choose=${setDays} />
        <${Button} icon="again" class="quiet" onClick=${() => ask(asked + 1)}>Refresh<//>
      </div>
      <${Alert} problem=${error} />
      <p class="away" role="status">${found ? "Counted." : error ? "" : "Counting…"}</p>
      ${found && html`<${Figures} found=${found} graph=${graph} />`}
    </main>`;
}

const aboutOf = ({ since, until, tenant }) =>
  `${dayOf(since)} to ${dayOf(until)} (UTC), ${tenant === null ? "all tenants" : `tenant ${tenant}`}`;

function Figures({ found: { days, families, usage, failures, findings, gpu_hour_price: price }, graph }) {
  if (!ENDS.some(end => sum(days, end))) {
    return html`<p class="hint">No job ended in these days. One is counted when it ends, and stays so when its video is deleted.</p>`;
  }
  return html`
    <${Card} id="days" title="Jobs a day"><${Days} days=${days} /><//>
    ${families.length > 0 && html`
      <${Card} id="times" title="Time of each stage">
        ${families.map(family => html`<${Times} key=${family.family} ...${family} served=${graph?.families?.[family.family]?.stages ?? []} />`)}
        <p class="help">Half of the steps took no longer than p50, 95 of 100 no longer than p95. Steps found in the cache took no time.
          Waits leave out the jobs of batches.</p>
      <//>`}
    <${Card} id="usage" title="Used by each tenant"><${Usage} usage=${usage} price=${price} /><//>
    <${Card} id="failures" title="Why jobs failed">
      <${Counts} label="By reason and model" head="Reason" rows=${failures.map(row => ({ ...row, name: row.code }))} none="None did." />
    <//>
    <${Card} id="findings" title="Noticed in finished videos">
      <${Counts} label="By finding and model" head="Finding" rows=${findings.map(row => ({ ...row, name: row.kind }))} none="Nothing." />
    <//>`;
}

export const Card = ({ id, title, children }) => html`
  <section class="card-box" aria-labelledby="${id}-title"><h2 id="${id}-title">${title}</h2>${children}</section>`;

const barHead = () => html`<th scope="col" class="bar-head"><span class="away">As bars</span></th>`;

/** A bar with two parts, relative to `most`. */
const Bar = ({ most, value, beyond = 0 }) => html`
  <td class="bars" aria-hidden="true">
    <svg viewBox="0 0 100 10" preserveAspectRatio="none" focusable="false">
      <rect class="part beyond" width=${(100 * beyond) / most} height="10" />
      <rect class="part" width=${(100 * value) / most} height="10" />
    </svg>
  </td>`;

function Days({ days }) {
  const most = Math.max(...days.map(day => day.completed + day.failed + day.cancelled));
  const busy = days.filter(day => ENDS.some(end => day[end]));
  return html`
    <ul class="legend">${ENDS.map(end => html`
      <li key=${end}><svg viewBox="0 0 1 1" aria-hidden="true"><rect class="part ${end}" width="1" height="1" /></svg
        >${sum(days, end)} ${end}</li>`)}</ul>
    <svg class="days" viewBox="0 0 ${days.length} ${HEIGHT}" preserveAspectRatio="none" aria-hidden="true" focusable="false">
      ${days.map((day, place) => html`<${Column} key=${day.day} day=${day} x=${place + 0.1} scale=${HEIGHT / most} />`)}
    </svg>
    <p class="ends">
      <span>${dayOf(days[0].day)}</span><span>up to ${count(most, "job")} a day</span><span>${dayOf(days.at(-1).day)}</span>
    </p>
    <details>
      <summary>As numbers</summary>
      <${Table} label="Days on which jobs ended" alone heads=${heads("Day", ...ENDS.map(words))}>
        ${busy.map(day => html`
          <tr key=${day.day}><th scope="row">${dayOf(day.day)}</th>${ENDS.map(end => html`<td>${day[end]}</td>`)}</tr>`)}
      <//>
    </details>`;
}

/** A day's jobs as a stacked bar: completed, failed, cancelled. */
function Column({ day, x, scale }) {
  let top = HEIGHT;
  return ENDS.map(end => {
    const height = day[end] * scale;
    top -= height;
    return height > 0 && html`<rect class="part ${end}" x=${x} y=${top} width="0.8" height=${height} />`;
  });
}

function Times({ family, waited, waited_at_stages: atStages, completed, stages, served }) {
  const placeOf = ({ stage }) => served.findIndex(({ name }) => name === stage); // in the order of the work
  const rows = [
    { name: "Waiting in the queue", times: waited, isWait: true },
    ...stages.toSorted((one, other) => placeOf(one) - placeOf(other)).flatMap(stage => [
      { name: `${words(stage.stage)}, waiting`, times: stage.waited, isWait: true },
      { name: `${words(stage.stage)}, running`, times: stage.ran, hits: stage.cache_hits },
    ]),
    { name: "Waiting at all stages", times: atStages, isWait: true },
    { name: "Whole job, when completed", times: completed },
  ];
  const most = Math.max(...rows.map(({ times }) => times.p95_seconds ?? 0), 1e-9);
  const timeOf = seconds => (seconds === null ? "none" : duration(seconds));
  return html`
    <${Table} label=${family} heads=${[heads("What"), barHead(), heads("p50", "p95", "Count", "From the cache")]}>
      ${rows.map(({ name, times: { p50_seconds: half, p95_seconds: slow, count: times }, hits, isWait }) => html`
        <tr key=${name} class=${isWait ? "wait" : undefined}>
          <th scope="row">${name}</th><${Bar} most=${most} value=${half ?? 0} beyond=${slow ?? 0} />
          <td>${timeOf(half)}</td><td>${timeOf(slow)}</td><td>${times}</td><td>${hits ?? ""}</td>
        </tr>`)}
    <//>`;
}

function Usage({ usage, price }) {
  const most = Math.max(...usage.map(({ replica_seconds: seconds }) => seconds), 1e-9), inMoney = price !== null;
  const gpus = usage.some(({ gpu_seconds: seconds }) => seconds > 0)
    ? "GPU time is how long steps ran, times the GPUs that they ran on."
    : "No step ran on a GPU. Replica time is how long stages worked.";
  const money = inMoney ? `A GPU hour is counted at ${price}.` : "The server has no price of a GPU hour.";
  const named = ["Jobs", "Replica time", "GPU time", "Est. cost", ...(inMoney ? ["Money"] : [])];
  return html`
    <${Table} label="By tenant and model" alone heads=${[heads("Tenant"), names("Model"), barHead(), heads(...named)]}>
      ${usage.map(row => html`
        <tr key=${`${row.tenant} ${row.family}`}>
          <th scope="row">${row.tenant}</th><${Name}>${row.family}<//><${Bar} most=${most} value=${row.replica_seconds} />
          <td>${row.jobs}</td><td>${duration(row.replica_seconds)}</td><td>${duration(row.gpu_seconds)}</td>
          <td>${row.cost.toFixed(2)}</td>${inMoney && html`<td>${row.money.toFixed(2)}</td>`}
        </tr>`)}
    <//>
    <p class="help">${gpus} ${money} The cost is estimated before a video begins, in thousands of token passes. Of a cancelled video, the part
      that was done counts.</p>`;
}

/** How many jobs of each model have a name, such as the code of an error. */
function Counts({ label, head, rows, none }) {
  if (!rows.length) return html`<p class="hint">${none}</p>`;
  const most = Math.max(...rows.map(row => row.count));
  return html`
    <${Table} label=${label} alone heads=${[heads(head), names("Model"), barHead(), heads("Jobs")]}>
      ${rows.map(({ family, name, count: jobs }) => html`
        <tr key=${`${family} ${name}`}>
          <th scope="row"><code>${name}</code></th><${Name}>${family}<//><${Bar} most=${most} value=${jobs} /><td>${jobs}</td>
        </tr>`)}
    <//>`;
}
