// The newest batches, each with its progress and a button that cancels it. Nothing is shown while there is none
import { send } from "./api.js";
import { usePolled } from "./hooks.js";
import { Button, Confirm, html, shortId, useState } from "./view.js";

const SHOWN = 5, LIVE_MS = 3000, IDLE_MS = 12_000;
const STATES = { in_progress: "Running", finalizing: "Ending", cancelling: "Cancelling", completed: "Done", expired: "Expired", failed: "Failed", cancelled: "Cancelled" };
const isLive = ({ status }) => ["in_progress", "finalizing", "cancelling"].includes(status);
const nameOf = batch => new Date(1000 * batch.created_at).toLocaleString();

/** `newest`: the id of the newest video. Most new batches change it, and are then listed at once. */
export const useBatches = newest => usePolled(`v1/batches?limit=${SHOWN}`, page => (page?.data.some(isLive) ? LIVE_MS : IDLE_MS), newest);

export function Batches({ value: page, renew }) {
  const [asked, ask] = useState(null), batches = page?.data ?? [];
  const doomed = batches.find(({ id }) => id === asked);
  const cancel = async () => {
    await send(`v1/batches/${asked}/cancel`, {});
    await renew();
  };
  return batches.length > 0 && html`
    <section class="batches" aria-labelledby="batches-title">
      <h2 id="batches-title">Batches</h2>
      <ul>${batches.map(batch => html`<${Row} key=${batch.id} batch=${batch} cancel=${() => ask(batch.id)} />`)}</ul>
      ${doomed && html`
        <${Confirm} label="Cancel this batch?" yes="Cancel the batch" no="Let it run" act=${cancel} onClose=${() => ask(null)}>
          <p>${nameOf(doomed)}: ${doomed.request_counts.completed} of ${doomed.request_counts.total} made.</p>
          <p>It cannot be restarted. The videos that are made stay.</p>
        <//>`}
    </section>`;
}

function Row({ batch, cancel }) {
  const { total, completed, failed } = batch.request_counts, name = nameOf(batch);
  return html`
    <li>
      <span>${name} <small title=${batch.id}>${shortId(batch.id)}</small></span>
      <progress max=${total} value=${isLive(batch) ? completed + failed : completed} aria-label="Progress of the batch of ${name}"></progress>
      <span>${STATES[batch.status]}: ${completed} of ${total} made${failed ? `, ${failed} not` : ""}${batch.obstacle && ` (${batch.obstacle.message})`}</span>
      ${batch.status === "in_progress" && html`
        <${Button} class="quiet" aria-label="Cancel the batch of ${name}" onClick=${cancel}>Cancel<//>`}
    </li>`;
}
