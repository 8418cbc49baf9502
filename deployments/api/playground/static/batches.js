// The newest batches, each with its progress and a button that cancels it. Nothing is shown while there is none
import { pause, read, send } from "./api.js";
import { Button, html, shortId, useEffect, useState } from "./view.js";

const SHOWN = 5, LIVE_MS = 3000;
const STATES = { in_progress: "Running", finalizing: "Ending", cancelling: "Cancelling", completed: "Done", expired: "Expired", failed: "Failed", cancelled: "Cancelled" };
const isLive = ({ status }) => ["in_progress", "finalizing", "cancelling"].includes(status);

/** `newest`: the id of the newest video. A new batch changes it, so an idle page need not poll. */
export function Batches({ newest, warn }) {
  const [batches, setBatches] = useState([]), hasLive = batches.some(isLive);
  useEffect(() => {
    const stop = new AbortController();
    (async () => {
      do {
        await read(`v1/batches?limit=${SHOWN}`, { quiet: true, signal: stop.signal }).then(({ data }) => setBatches(data), () => {});
        if (hasLive) await pause(LIVE_MS, stop.signal);
      } while (hasLive && !stop.signal.aborted);
    })();
    return () => stop.abort();
  }, [hasLive || newest]);
  const cancel = ({ id }) => send(`v1/batches/${id}/cancel`, {}).then(now => setBatches(old => old.map(each => (each.id === id ? now : each))), warn);
  return batches.length > 0 && html`
    <section class="batches" aria-labelledby="batches-title">
      <h2 id="batches-title">Batches</h2>
      <ul>${batches.map(batch => html`<${Row} key=${batch.id} batch=${batch} cancel=${cancel} />`)}</ul>
    </section>`;
}

function Row({ batch, cancel }) {
  const { total, completed, failed } = batch.request_counts, name = new Date(1000 * batch.created_at).toLocaleString();
  return html`
    <li>
      <span>${name} <small title=${batch.id}>${shortId(batch.id)}</small></span>
      <progress max=${total} value=${isLive(batch) ? completed + failed : completed} aria-label="Progress of the batch of ${name}"></progress>
      <span>${STATES[batch.status]}: ${completed} of ${total} made${failed ? `, ${failed} not` : ""}${batch.obstacle && ` (${batch.obstacle.message})`}</span>
      ${batch.status === "in_progress" && html`
        <${Button} class="quiet" aria-label="Cancel the batch of ${name}" onClick=${() => cancel(batch)}>Cancel<//>`}
    </li>`;
}
