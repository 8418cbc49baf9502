// The line above the form's button: the time and price to expect, and what is in the way now
import { count, duration, html } from "./view.js";

const about = seconds => (seconds >= 120 ? `${Math.round(seconds / 60)} min` : duration(+seconds.toPrecision(2)));

/** `times`: how many videos are asked for. `problem`: why there is no plan, if not for the request's own fault. */
export function Expected({ plan, problem, graph, times }) {
  const parts = plan ? [timeOf(plan.expected, times), delayOf(plan, graph)] : [problem && `No expected time: ${problem.message}`];
  return html`<p class="expected">${parts.filter(Boolean).join(" ")}</p>`;
}

function timeOf(expected, times) {
  if (!expected) return "The expected time is known after a first job.";
  const price = expected.money ? `, at a GPU cost of ${+expected.money.toPrecision(2)}` : "";
  return `Takes about ${about(expected.seconds)}${times > 1 ? " each" : ""}${price}.`;
}

function delayOf({ family, steps }, graph) {
  const model = graph?.families[family];
  if (!model) return "";
  if (graph.paused) return "The server is paused.";
  if (graph.held) return "Your jobs are held by an operator.";
  const stages = model.stages.filter(({ name }) => steps.some(({ stage }) => stage === name));
  if (stages.some(({ replicas }) => !replicas)) return "The model has to start first.";
  const wait = stages.reduce((sum, stage) => sum + (stage.wait_seconds ?? 0), 0);
  const delays = [
    model.jobs.queued > 0 && `${count(model.jobs.queued, "job")} queued`,
    model.bottleneck && wait >= 1 && `${about(wait)} of waiting at its stages`,
  ].filter(Boolean);
  return delays.length ? `Now ${delays.join(", and ")}.` : "";
}
