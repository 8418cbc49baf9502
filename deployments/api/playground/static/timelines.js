// The timelines of jobs: when each waited in the queue, and when each of its steps waited and ran
import { hasKey } from "./api.js";
import { usePolled } from "./hooks.js";
import { duration, html, plain, shortId, useEffect, useRef, words } from "./view.js";

const LISTED = 7; // running jobs, and ended ones

/** The latest jobs, after the one that is `chosen` by its id. */
export function Timelines({ chosen, pollMs }) {
  const { value: latest, problem } = usePolled(`v1/timelines?limit=${LISTED}`, pollMs);
  const jobs = latest?.data ?? [];
  const longest = Math.max(...jobs.map(({ seconds }) => seconds));
  const stages = new Set(jobs.flatMap(({ steps }) => steps.map(({ stage }) => stage)));
  const whose = latest && (latest.tenant === null ? "of all tenants" : `of tenant ${latest.tenant}`);
  return html`
    <section class="card-box timelines" aria-labelledby="timelines-title">
      <h3 id="timelines-title">Jobs <small>${whose}</small></h3>
      ${chosen && html`<${Chosen} key=${chosen} id=${chosen} pollMs=${pollMs} tenant=${latest?.tenant} />`}
      ${problem && html`<p class="fault">${problem.message}</p>`}
      ${latest && !jobs.length && html`<p class="hint">Each job gets a timeline here once it starts.</p>`}
      <ul>
        ${jobs.map(job => html`
          <li key=${job.id}>
            <a href="#graph/${job.id}" aria-current=${job.id === chosen ? "true" : undefined}>
              <${Heading} job=${job} />
              <${Track} queue=${job.queue_seconds} steps=${job.steps} seconds=${job.seconds} whole=${longest} />
            </a>
          </li>`)}
      </ul>
      ${jobs.length > 0 && html`
        <ul class="swatches">
          <li class="waiting">Waiting</li>
          ${[...stages].sort().map(stage => html`<li key=${stage} data-stage=${stage}>${words(stage)}</li>`)}
        </ul>`}
    </section>`;
}

function Heading({ job: { id, model, tenant, status, error, steps, seconds } }) {
  const step = steps.find(({ state }) => state === "running") ?? steps.find(({ state }) => state === "waiting");
  const doing = step && `${words(step.stage)}, ${step.state}`;
  return html`
    <span class="heading">
      <span><strong>${model}</strong> <small>${shortId(id)} · ${tenant}</small></span>
      <span class="doing ${status}">${error ? `Failed: ${error}` : doing ?? words(status)}</span>
      <span>${duration(seconds)}</span>
    </span>`;
}

/** Bars on an axis of `whole` seconds, of which the job has taken `seconds`. Runs cover waits. */
function Track({ queue = 0, steps = [], whole, seconds = whole }) {
  const share = time => `${(100 * time) / (whole || 1)}%`;
  const span = (at, length) => ({ left: share(at), width: share(length) });
  return html`
    <span class="track" aria-hidden="true">
      <span class="lifetime" style=${span(0, seconds)}></span>
      <span class="waiting" style=${span(0, queue)}></span>
      ${steps.map(step => html`
        <span class="waiting" data-stage=${step.stage} style=${span(step.at_seconds, step.waited_seconds)}></span>`)}
      ${steps.filter(step => step.ran_seconds).map(step => html`
        <span class="working" data-stage=${step.stage}
          style=${span(step.at_seconds + step.waited_seconds, step.ran_seconds)}></span>`)}
    </span>`;
}

/** `tenant`: whose jobs the key may see; null for an operator, who cannot open the videos of others. */
function Chosen({ id, pollMs, tenant }) {
  const { value, problem } = usePolled(`v1/timelines/${encodeURIComponent(id)}`, pollMs), job = problem?.isGone ? undefined : value;
  const box = useRef(null);
  useEffect(() => { if (job || problem) box.current.focus(); }, [Boolean(job || problem)]);
  return html`
    <section class="one-job" aria-label="Timeline of the chosen job" tabindex="-1" ref=${box}>
      <div class="over">
        <code class="id">${job?.id}</code>
        ${job && (tenant || !hasKey()) && html`<a href="#${job.id}">Open the video</a>`}
        ${job && tenant === null && html`<a href="#operator/${job.id}">Find among all jobs</a>`}
        <a href="#graph">Close</a>
      </div>
      ${problem && html`<p class="fault">${problem.message}</p>`}
      ${job && html`<${Heading} job=${job} /><${Steps} job=${job} />`}
    </section>`;
}

function Steps({ job: { steps, seconds, queue_seconds: queue } }) {
  const aboutOf = ({ stage, state, attempt }) =>
    [words(stage), state !== "done" && state, attempt > 1 && `attempt ${attempt}`].filter(Boolean).join(", ");
  return html`
    <table class="timings">
      <thead><tr>
        <th scope="col">Step</th><th scope="col" class="axis"><span class="away">As bars</span></th>
        <th scope="col">Waited</th><th scope="col">Ran</th>
      </tr></thead>
      <tbody>
        <tr>
          <th scope="row">Queue</th><td><${Track} queue=${queue} whole=${seconds} /></td>
          <td>${duration(queue)}</td><td></td>
        </tr>
        ${steps.map((step, place) => html`
          <tr key=${place}>
            <th scope="row" title=${step.replica && `On replica ${step.replica}`}>
              ${plain(step.step)}<small>${aboutOf(step)}</small></th>
            <td><${Track} steps=${[step]} whole=${seconds} /></td>
            <td>${duration(step.waited_seconds)}</td><td>${duration(step.ran_seconds)}</td>
          </tr>`)}
      </tbody>
    </table>`;
}
