// The live graph: every stage with its replicas, busy share, queue and wait, and the bottleneck
import { Timelines } from "./timelines.js";
import { percent, stagesOf, verdictsOf } from "./verdicts.js";
import { Button, count, duration, html, useEffect, useRef, useState, words } from "./view.js";

export const POLL_MS = 2000;
const STALE_MS = 10_000;
const HISTORY_MS = 300_000; // that a stage's chart shows
const WITHOUT_REPLICA = { asleep: "Asleep", loading: "Starting", down: "Down" };

const placeOf = ({ model, name }) => `${model}.${name}`;
const poolName = name => name.replace(/\.stages$/, ""); // as in the config
/** Name a stage that another feeds: STAGE, or MODEL.STAGE. */
const targetName = place => place.replace(/^(?:(.*)\.)?(\w+)$/, (_, model, name) => words(name) + (model ? ` of ${model}` : ""));
const waitOf = ({ wait_seconds: wait }) => (wait === null ? "–" : duration(wait));

/** `detail`: the id of a job whose timeline is shown first. */
export function GraphPage({ graph, problem, detail }) {
  const page = useRef(null);
  const title = useRef(null);
  const { history, isStale } = useHistory(graph);
  useEffect(() => title.current.focus(), []);
  const readAt = history.length > 0 && new Date(history.at(-1).at).toLocaleTimeString();
  return html`
    <main class="wall ${isStale ? "stale" : ""}" ref=${page}>
      <div class="over">
        <h2 tabindex="-1" ref=${title}>Graph <small>${readAt && `as of ${readAt}`}</small></h2>
        ${document.fullscreenEnabled && html`
          <${Button} icon="expand" class="quiet" onClick=${() => page.current.requestFullscreen()}>Full screen<//>`}
      </div>
      ${isStale && html`<p class="alert" role="alert">The server gives no new figures. This page keeps asking. ${problem?.message}</p>`}
      ${graph && html`<${Summary} graph=${graph} />`}
      <div class="models">${graph && html`<${Models} graph=${graph} history=${history} />`}</div>
      <${Timelines} chosen=${detail} pollMs=${POLL_MS} />
    </main>`;
}

/** The busy shares since the page was opened, and whether new ones have stopped coming. */
function useHistory(graph) {
  const [history, setHistory] = useState([]);
  const [isStale, setStale] = useState(false);
  useEffect(() => {
    if (graph) {
      const at = Date.now();
      const busy = new Map(stagesOf(graph).map(stage => [placeOf(stage), stage.busy]));
      setHistory(old => [...old.filter(sample => sample.at > at - HISTORY_MS), { at, busy }]);
    }
    setStale(false);
    const timer = setTimeout(setStale, STALE_MS, true);
    return () => clearTimeout(timer);
  }, [graph]);
  return { history, isStale };
}

function Summary({ graph }) {
  const total = status => Object.values(graph.families).reduce((sum, { jobs }) => sum + jobs[status], 0);
  const verdicts = verdictsOf(graph);
  return html`
    <div class="summary">
      <ul class="verdict">
        ${verdicts.map(({ tone, title, text }) => html`
          <li key=${title} class=${tone}><strong>${title}</strong> <span>${text}</span></li>`)}
      </ul>
      <p class="away" role="status">${verdicts.map(({ title }) => title).join(". ")}</p>
      <dl class="totals">
        <${Figure} name="Running">${graph.jobs.in_progress}<//>
        <${Figure} name="Queued">${graph.jobs.queued}<//>
        <${Figure} name="Done in 15 min">${total("completed")}<//>
        <${Figure} name="Failed in 15 min" class=${total("failed") ? "bad" : ""}>${total("failed")}<//>
      </dl>
    </div>`;
}

const Figure = ({ name, children, ...more }) => html`<div ...${more}><dt>${name}</dt><dd>${children}</dd></div>`;

function Models({ graph, history }) {
  const stages = stagesOf(graph);
  const membersOf = name => stages.filter(({ pool }) => pool === name);
  const shared = Object.keys(graph.pools).filter(name => membersOf(name).length > 1);
  return html`
    ${Object.entries(graph.families).map(([name, model]) => html`
      <${Model} key=${name} name=${name} ...${model}>
        ${stages.filter(stage => stage.model === name).map((stage, place) => html`
          <${Stage} key=${stage.name} stage=${stage} next=${model.stages[place + 1]?.name} pool=${graph.pools[stage.pool]}
            isShared=${shared.includes(stage.pool)} history=${history} />`)}
      <//>`)}
    ${shared.length > 0 && html`
      <section class="card-box" aria-labelledby="shared-title">
        <h3 id="shared-title">Shared replicas</h3>
        <ul class="pools">
          ${shared.map(name => html`
            <${SharedPool} key=${name} name=${name} pool=${graph.pools[name]} stages=${membersOf(name)} />`)}
        </ul>
      </section>`}
    <p class="help">Busy shares and mean waits are of the last minute. Charts show up to five minutes.
      Arrows show where jobs have taken a stage's results.</p>`;
}

function Model({ name, status, jobs, fault, stages, children }) {
  return html`
    <section class="card-box model" aria-label="Model ${name}">
      <div class="over">
        <h3>${name} ${status !== "RUNNING" && html`<small>${words(status.toLowerCase())}</small>`}</h3>
        <p>${jobs.in_progress} running · ${jobs.queued} queued · ${jobs.completed} done${
          jobs.failed > 0 && html` · <strong>${jobs.failed} failed</strong>`}</p>
      </div>
      ${fault ? html`<p class="alert">${fault}</p>` : html`<ul class="flow">${children}</ul>`}
      ${stages.filter(stage => stage.fault).map(stage => html`
        <p key=${stage.name} class="fault">${words(stage.name)}: ${stage.fault}</p>`)}
    </section>`;
}

/** `next`: the name of the stage beside it. */
function Stage({ stage, next, pool, isShared, history }) {
  const { name, replicas, running, queued, busy, isBottleneck, feeds = [] } = stage;
  const isIdle = !busy && !running && !queued;
  const load = isBottleneck ? "bottleneck" : isIdle ? "idle" : "";
  const share = busy === null ? "Up" : html`${percent(busy)} <small>busy</small>`;
  return html`
    <li class="tile ${pool.state} ${load} ${feeds.includes(next) ? "feeds-next" : ""}" data-stage=${name}>
      <h4>${words(name)}</h4>
      ${isBottleneck && html`<p class="flag">Bottleneck</p>`}
      <p class="where" title=${pool.reason ?? stage.pool}>
        ${isShared ? `${replicas} shared: ${poolName(stage.pool)}` : count(replicas, "replica")}</p>
      <div class="gauge">
        <${Chart} samples=${history.map(sample => [sample.at, sample.busy.get(placeOf(stage)) ?? 0])} />
        <p>${WITHOUT_REPLICA[pool.state] ?? share}</p>
      </div>
      <dl>
        <${Figure} name="Running">${running}<//>
        <${Figure} name="Queued">${queued}<//>
        <${Figure} name="Wait">${waitOf(stage)}<//>
      </dl>
      ${feeds.length > 0 && html`<p class="feeds"><span class="away">Feeds </span>${feeds.map(targetName).join(", ")}</p>`}
    </li>`;
}

/** Shares over time, as pairs, across the whole width. */
function Chart({ samples }) {
  if (!samples.length) return null;
  const [began, first] = samples[0];
  const [ended] = samples.at(-1);
  const points = samples.map(([at, share]) => `${1 - (ended - at) / (ended - began || 1)},${1 - share}`);
  const line = `0,${1 - first} ${points.join(" ")}`;
  return html`
    <svg viewBox="0 0 1 1" preserveAspectRatio="none" aria-hidden="true" focusable="false">
      <polygon points="0,1 ${line} 1,1" /><polyline points=${line} />
    </svg>`;
}

/** A shared process or pool, and which stages its time goes to. */
function SharedPool({ name, pool, stages }) {
  const working = stages.filter(({ busy }) => busy >= 0.005).sort((one, other) => other.busy - one.busy);
  const facts = [
    WITHOUT_REPLICA[pool.state] ?? count(pool.replicas, "replica"),
    pool.busy !== null && `${percent(pool.busy)} busy`,
    `${pool.queued} queued`,
    pool.wait_seconds !== null && `wait ${waitOf(pool)}`,
  ];
  return html`
    <li>
      <div class="over">
        <h4>${poolName(name)} ${stages.some(stage => stage.isBottleneck) && html`<span class="flag">Bottleneck</span>`}</h4>
        <p>${facts.filter(Boolean).join(" · ")}</p>
      </div>
      <div class="shares" aria-hidden="true">
        ${working.map(stage => html`
          <span key=${placeOf(stage)} data-stage=${stage.name} style=${{ width: `${100 * stage.busy}%` }}></span>`)}
      </div>
      <ul class="swatches">
        ${working.map(stage => html`
          <li key=${placeOf(stage)} data-stage=${stage.name}>${words(stage.name)} of ${stage.model}, ${percent(stage.busy)}</li>`)}
      </ul>
    </li>`;
}
