// The tables of analytics, usage and the operator's page
import { html, useLayoutEffect, useRef } from "./view.js";

export const heads = (...texts) => texts.map(text => html`<th scope="col">${text}</th>`);
/** The heads of columns with text, which is aligned to the left. */
export const names = (...texts) => texts.map(text => html`<th scope="col" class="name">${text}</th>`);

/** A cell with text of any length, which wraps. */
export const Name = ({ children }) => html`<td class="name"><div>${children}</div></td>`;

/** A table whose rows become blocks on a phone. `alone`: its heading shows the name already. */
export function Table({ label, alone, heads, children }) {
  const table = useRef(null);
  useLayoutEffect(() => labelCells(table.current));
  return html`
    <div class="wide" role="region" aria-label=${label} tabindex="0">
      <table class="timings" ref=${table}>
        <caption class=${alone ? "away" : undefined}>${label}</caption>
        <thead><tr>${heads}</tr></thead>
        <tbody>${children}</tbody>
      </table>
    </div>`;
}

/** Give each cell the visible head of its column, which a phone shows beside it. */
function labelCells({ tHead, tBodies }) {
  const labels = [...tHead.rows[0].cells].map(head => (head.querySelector(".away") ? "" : head.textContent));
  for (const row of tBodies[0].rows) {
    let column = 0;
    for (const cell of row.cells) {
      cell.dataset.label = labels[column];
      column += cell.colSpan;
    }
  }
}
