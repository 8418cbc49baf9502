// The page of usage: any period by tenant, key, end user, model and day, also as a CSV file
import { read, readBlob } from "./api.js";
import { Filters } from "./filters.js";
import { useKept, useResult } from "./hooks.js";
import { Name, Table, heads, names } from "./table.js";
import { ActButton, Warnings, html, useEffect, useRef } from "./view.js";

const MOST_ROWS = 500; // in the table; the file has all
const GROUPS = { tenant: "Tenant", key: "Key", user: "End user", model: "Model", day: "Day" };
const AMOUNTS = {
  completed: "Completed",
  failed: "Failed",
  cancelled: "Cancelled",
  cost: "Cost",
  replica_seconds: "Replica seconds",
  gpu_seconds: "GPU seconds",
  money: "Money",
};
const FIELDS = [
  { name: "since", label: "First day", type: "date" },
  { name: "until", label: "Last day", type: "date" },
];

const number = value => value.toLocaleString(undefined, { maximumFractionDigits: 2 });

const dayOf = seconds => new Date(1000 * seconds).toISOString().slice(0, 10);
/** The days that a report covers. The server chooses one that is left out. */
const daysOf = ({ since, until }) => `from ${dayOf(since)} to ${dayOf(until - 1)}`;

function thisMonth() {
  const today = new Date().toISOString().slice(0, 10);
  return { since: `${today.slice(0, 7)}-01`, until: today };
}

export function Usage() {
  const [period, setPeriod] = useKept("usage period", thisMonth);
  const [groups, setGroups] = useKept("usage groups", ["tenant", "key", "user"]);
  const path = `v1/usage?${new URLSearchParams({ ...period, group_by: groups })}`;
  const { value: report, error } = useResult(signal => read(path, { signal }), [path]);
  const title = useRef(null);
  useEffect(() => title.current.focus(), []);
  const name = `${["usage", period.since, period.until].filter(Boolean).join("_")}.csv`;
  return html`
    <main class="analytics operator">
      <div class="over">
        <h2 tabindex="-1" ref=${title}>Usage <small>of the jobs that ended ${report ? daysOf(report) : "on these days"} (UTC)</small></h2>
        <${ActButton} key=${path} icon="down" disabled=${error?.status === 400} act=${() => saveCsv(path, name)}>Download CSV<//>
      </div>
      <section class="card-box">
        <${Filters} fields=${FIELDS} values=${period} apply=${setPeriod} problem=${error}>
          <${Groups} chosen=${groups} choose=${setGroups} />
        <//>
        <${Warnings} of=${report?.warnings} />
        ${report && html`<${Report} ...${report} />`}
      </section>
    </main>`;
}

function Groups({ chosen, choose }) {
  const toggle = name => Object.keys(GROUPS).filter(each => chosen.includes(each) !== (each === name));
  return html`
    <fieldset>
      <legend>Group by</legend>
      ${Object.entries(GROUPS).map(([name, text]) => html`
        <label key=${name} class="toggle">
          <input type="checkbox" checked=${chosen.includes(name)} disabled=${!toggle(name).length}
            onChange=${() => choose(toggle(name))} />${text}
        </label>`)}
    </fieldset>`;
}

function Report({ columns, data }) {
  if (!data.length) return html`<p class="hint">No job ended on these days.</p>`;
  const groups = columns.filter(name => name in GROUPS);
  const amounts = columns.filter(name => name in AMOUNTS && data[0][name] !== null);
  const head = [names(...groups.map(name => GROUPS[name])), heads(...amounts.map(name => AMOUNTS[name]))];
  const total = name => data.reduce((sum, row) => sum + row[name], 0);
  return html`
    <${Table} alone label="Usage by group" heads=${head}>
      ${data.slice(0, MOST_ROWS).map(row => html`
        <tr>
          ${groups.map(name => html`
            <${Name}>${row[name] ?? "–"}<small>${name === "key" && row.key_name}</small><//>`)}
          ${amounts.map(name => html`<td>${number(row[name])}</td>`)}
        </tr>`)}
      <tr class="total">
        <th scope="row" colspan=${groups.length}>Total</th>
        ${amounts.map(name => html`<td>${number(total(name))}</td>`)}
      </tr>
    <//>
    ${data.length > MOST_ROWS && html`
      <p class="hint">These are ${MOST_ROWS} of ${data.length} rows. The total and the file have all.</p>`}`;
}

async function saveCsv(path, name) {
  const csv = await readBlob(`${path}&format=csv`);
  const file = new Blob(["\ufeff", csv], { type: csv.type }); // the mark tells Excel that it is UTF-8
  const link = Object.assign(document.createElement("a"), { href: URL.createObjectURL(file), download: name });
  link.click();
  URL.revokeObjectURL(link.href);
}
