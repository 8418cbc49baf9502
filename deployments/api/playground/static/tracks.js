// Paths drawn on the first frame. A path is a list of points [x, y], from 0 to 1 across and down
import { Button, IconButton, html, useEffect, useMemo, useState } from "./view.js";

const MOST_POINTS = 24, LEAST_MOVE = 0.01;
const STRAIGHT = [[0.3, 0.5], [0.7, 0.5]]; // what somebody without a mouse begins with

/** Points of frame, x and y in pixels. A thing moves evenly along its path, from the first frame to the last. */
export function timed(paths, frames, size) {
  const [width, height] = size.split("x").map(Number);
  return paths.map(path => {
    const steps = path.map(([x, y], place) => (place ? Math.hypot((x - path[place - 1][0]) * width, (y - path[place - 1][1]) * height) : 0));
    const whole = steps.reduce((sum, step) => sum + step, 0);
    let gone = 0;
    const points = path.map(([x, y], place) => {
      gone += steps[place];
      const frame = whole ? Math.round((gone / whole) * (frames - 1)) : 0;
      return [frame, [frame, Math.round(x * width * 10) / 10, Math.round(y * height * 10) / 10]];
    });
    return [...new Map(points).values()]; // one place for each frame
  });
}

const inside = value => Math.min(Math.max(value, 0), 1);

/** Leave out points of a long path, but not its ends. */
function thinned(path) {
  const step = Math.max((path.length - 1) / (MOST_POINTS - 1), 1);
  return Array.from({ length: Math.min(path.length, MOST_POINTS) }, (_, place) => path[Math.round(place * step)]);
}

export function Tracks({ field, path, value = [], set, common, size, picture }) {
  const [drawn, draw] = useState(null), [width, height] = size.split("x").map(Number);
  const url = useMemo(() => picture && URL.createObjectURL(picture), [picture]);
  useEffect(() => () => url && URL.revokeObjectURL(url), [url]);
  const at = event => {
    const box = event.currentTarget.getBoundingClientRect();
    return [inside((event.clientX - box.left) / box.width), inside((event.clientY - box.top) / box.height)];
  };
  const begin = event => { event.currentTarget.setPointerCapture(event.pointerId); draw([at(event)]); };
  const move = event => {
    if (!drawn) return;
    const [x, y] = at(event), [before, above] = drawn.at(-1);
    if (Math.hypot(x - before, y - above) >= LEAST_MOVE) draw([...drawn, [x, y]]);
  };
  const end = () => { if (drawn) set([...value, thinned(drawn)]); draw(null); };
  const put = paths => set(paths.length ? paths : undefined);
  return html`
    <fieldset class="plain" data-path=${path} aria-describedby=${common["aria-describedby"]}>
      <legend>${field.label}</legend>
      <div class="canvas" style=${{ aspectRatio: `${width} / ${height}` }} onPointerDown=${begin} onPointerMove=${move} onPointerUp=${end}
        onPointerCancel=${() => draw(null)}>
        ${url && html`<img src=${url} alt="" draggable=${false} />`}
        ${!value.length && !drawn && html`<p aria-hidden="true"><span>${field.help}</span></p>`}
        <svg viewBox="0 0 1 1" preserveAspectRatio="none" aria-hidden="true">
          ${[...value, ...(drawn ? [drawn] : [])].map((points, place) => html`<polyline key=${place} points=${points.join(" ")} />`)}
        </svg>
      </div>
      ${value.map((points, place) => html`
        <div class="label points" key=${place}>
          <${Points} label="Path ${place + 1}, in pixels" points=${points} width=${width} height=${height}
            set=${changed => set(value.map((old, number) => (number === place ? changed : old)))} />
          <${IconButton} icon="close" label="Remove path ${place + 1}" onClick=${() => put(value.filter((_, number) => number !== place))} />
        </div>`)}
      <${Button} icon="plus" class="quiet add" onClick=${() => set([...value, STRAIGHT])}>Add a straight path<//>
    </fieldset>`;
}

/** A path as text, for those who do not draw: x,y x,y and so on. What is no path stays as it was. */
function Points({ label, points, width, height, set }) {
  const shown = points.map(([x, y]) => `${Math.round(x * width)},${Math.round(y * height)}`).join(" ");
  const [typing, type] = useState(null); // or the page would write over it whenever it is drawn anew
  const take = text => {
    type(null);
    const typed = text.trim().split(/\s+/).map(pair => pair.split(",").map(Number));
    if (typed.every(pair => pair.length === 2 && pair.every(Number.isFinite))) set(typed.map(([x, y]) => [inside(x / width), inside(y / height)]));
  };
  return html`<input type="text" autocomplete="off" aria-label=${label} value=${typing ?? shown}
    onInput=${event => type(event.target.value)} onChange=${event => take(event.target.value)} />`;
}
