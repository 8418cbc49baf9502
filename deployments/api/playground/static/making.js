// "How it was made": a video's steps with their times and estimated costs, and the graph of the stages that took them
import { List } from "./job.js";
import { PlanGraph } from "./plan.js";
import { isLive, isSound } from "./stream.js";
import { count, day, duration, html, plain, words } from "./view.js";

/** `plan`: the video's, if it is known. `drafted`: that of the form, shown while there is no video. `family`: its stages and queues. */
export function Making({ video, plan, drafted, family }) {
  const costs = costsOf(video, plan), made = video && !isLive(video) && video.stages?.length > 0;
  const title = made ? "How it was made" : isLive(video) ? "How it is made" : "How it will be made";
  return html`
    <details class="card-box making">
      <summary><h2>${title}</h2>${made && html`<small>${sumOf(video, costs)}</small>`}</summary>
      ${made && html`<${Timings} stages=${video.stages} costs=${costs} />`}
      <h3>The stages</h3>
      <${PlanGraph} family=${family} ...${pictured(video, plan, drafted)} />
      ${video && html`<${List} facts=${factsOf(video)} />`}
    </details>`;
}

const factsOf = video => ({
  Model: video.model,
  Pipeline: video.pipeline && words(video.pipeline),
  Frames: !isSound(video) && video.num_frames && `${count(video.num_frames, "frame")} at ${video.fps} per second`,
  Made: day(video.created_at),
});

/** The plan that the graph shows, with its progress; without a plan the steps that were seen. */
function pictured(video, plan, drafted) {
  if (!video) return { steps: drafted?.steps ?? [], done: new Set(), current: null };
  const stages = video.stages ?? [], current = isLive(video) ? video.current : null, done = new Set(stages.map(({ step }) => step));
  const seen = current && !done.has(current.step) ? [...stages, current] : stages;
  const steps = covers(plan, seen) ? plan.steps : seen.map(({ step, stage }) => ({ name: step, stage, inputs: [] }));
  return { steps, done, current };
}

const covers = (plan, stages) => Boolean(plan) && stages.every(({ step }) => plan.steps.some(({ name }) => name === step));

/** The steps' shares of the estimated cost, if the plan is this video's. */
function costsOf(video, plan) {
  if (!video?.cost || !video.stages || !covers(plan, video.stages)) return undefined;
  const sum = plan.steps.reduce((all, step) => all + step.cost, 0); // NaN if the server sends no costs
  return sum > 0 ? Object.fromEntries(plan.steps.map(step => [step.name, (video.cost * step.cost) / sum])) : undefined;
}

const worked = ({ run_seconds, host_seconds = 0 }) => run_seconds + host_seconds;

/** The time of all steps, and the estimated cost of those that ran: a cancelled video has not used all that was planned. */
function sumOf({ status, stages, cost }, costs) {
  const time = stages.reduce((sum, receipt) => sum + receipt.queued_seconds + worked(receipt), 0);
  const used = costs ? stages.reduce((sum, { step }) => sum + costs[step], 0) : status === "completed" ? cost : undefined;
  return `${duration(time)}${used ? `, estimated cost ${priced(used)}` : ""}`;
}

function Timings({ stages, costs }) {
  const longest = Math.max(...stages.map(receipt => receipt.queued_seconds + worked(receipt)), 1e-9);
  return html`
    <table class="timings">
      <caption class="away">Time${costs && " and estimated cost"} of each step</caption>
      <thead><tr>
        <th scope="col">Step</th><th scope="col" class="bar-head"><span class="away">As bars</span></th>
        <th scope="col">Waited</th><th scope="col">Ran</th>${costs && html`<th scope="col">Est. cost</th>`}
      </tr></thead>
      <tbody>${stages.map((receipt, place) => html`
        <${Receipt} key=${place} receipt=${receipt} longest=${longest} cost=${costs?.[receipt.step]} />`)}</tbody>
    </table>`;
}

function Receipt({ receipt, longest, cost }) {
  const { step, stage, replica, queued_seconds: waited, cache_hit: kept, attempt } = receipt;
  const ran = worked(receipt);
  const width = seconds => ({ width: `${(100 * seconds) / longest}%` });
  const without = receipt.left_out && `without ${receipt.left_out}`;
  const about = [words(stage), without, kept && "from the cache", attempt > 1 && `attempt ${attempt}`].filter(Boolean).join(", ");
  return html`
    <tr>
      <th scope="row" title=${`${step}${replica ? ` on replica ${replica}` : ""}`}>${plain(step)}<small>${about}</small></th>
      <td class="bars" aria-hidden="true">
        <span class="bar waited" style=${width(waited)}></span><span class="bar ran" style=${width(ran)}></span>
      </td>
      <td>${duration(waited)}</td><td>${duration(ran)}</td>${cost !== undefined && html`<td>${priced(cost)}</td>`}
    </tr>`;
}

const priced = value => (value >= 0.01 || value === 0 ? value.toFixed(2) : "< 0.01");
