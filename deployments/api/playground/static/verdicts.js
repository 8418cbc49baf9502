// Say in sentences what holds jobs up, from the answer of v1/graph. Does not touch the page
import { count, duration, words } from "./view.js";

const NAMES = new Intl.ListFormat("en");
export const percent = share => `${Math.round(100 * share)}\u00a0%`;

/** All stages of all models, each with its `model` and whether it `isBottleneck`. */
export const stagesOf = ({ families }) =>
  Object.entries(families).flatMap(([model, { stages, bottleneck }]) =>
    stages.map(stage => ({ ...stage, model, isBottleneck: stage.name === bottleneck })));

/** The findings about a graph, the gravest first. Each has a `tone`, a `title` and a `text`. */
export function verdictsOf(graph) {
  const marked = stagesOf(graph).filter(({ isBottleneck }) => isBottleneck);
  const pools = [...new Set(marked.map(({ pool }) => pool))];
  const ofPools = pools.map(name => ofBottleneck(graph.pools[name], marked.filter(({ pool }) => pool === name)));
  const found = [...ofServer(graph), ...ofModels(graph), ...ofPools];
  if (!found.length) return [ofFlow(graph.jobs)];
  return ["bad", "slow"].flatMap(gravity => found.filter(({ tone }) => tone === gravity));
}

function* ofServer({ dispatchers, paused, held, head_silent_seconds: silence }) {
  if (!dispatchers) {
    yield { tone: "bad", title: "No dispatcher answers", text: "The load of the stages is unknown." };
  }
  if (silence) {
    const text = `The numbers of replicas are ${duration(silence)} old.`;
    yield { tone: "bad", title: "Ray's head does not answer", text };
  }
  if (paused) {
    const text = "No queued job starts until an operator resumes it.";
    yield { tone: "slow", title: "The server is paused or drained", text };
  }
  if (held) {
    const text = "None of them starts until an operator raises your tenant's max_running, which is 0.";
    yield { tone: "slow", title: "Your jobs are held", text };
  }
}

function* ofModels({ families, pools }) {
  for (const [model, { fault, stages, bottleneck, jobs }] of Object.entries(families)) {
    const down = stages.filter(({ pool }) => pools[pool].state === "down").map(({ name }) => name);
    if (fault) {
      yield { tone: "bad", title: `${model} is not served`, text: `${count(jobs.queued, "job")} queued.` };
    } else if (down.length && !down.includes(bottleneck)) {
      yield { tone: "bad", title: `${model} lacks replicas`, text: `${NAMES.format(down.map(words))}.` };
    }
  }
}

function ofBottleneck({ state, reason, replicas, busy, queued, wait_seconds: wait }, stages) {
  const names = NAMES.format(new Set(stages.map(({ name }) => words(name))));
  const title = `Bottleneck: ${names} of ${NAMES.format(stages.map(({ model }) => model))}`;
  if (state === "down") {
    return { tone: "bad", title, text: `${queued} queued, and no replica: ${reason ?? "see the server's log"}.` };
  }
  const facts = [
    replicas ? count(replicas, "replica") : "Its first replica is starting",
    busy !== null && `${percent(busy)} busy`,
    `${queued} queued`,
    wait !== null && `steps wait ${duration(wait)}`,
  ];
  return { tone: "slow", title, text: `${facts.filter(Boolean).join(", ")}.` };
}

function ofFlow({ queued, in_progress: running }) {
  if (!queued && !running) return { tone: "fine", title: "Idle", text: "No job runs or waits." };
  const text = queued > running + 1 || !running
    ? "If the queue stays, the limit is the dispatchers' slots or a tenant's max_running."
    : "Every stage keeps up with its jobs.";
  return { tone: "fine", title: "No stage is a bottleneck", text };
}
