// Paths drawn on the first frame. A path is a list of points [x, y], from 0 to 1 across and down.
// The points of a reused path also have their time, from 0 to 1. A typed text that is no path is { text, message }
import { Button, IconButton, Typed, faultAttributes, html, useEffect, useMemo, useState } from "./view.js";

const MOST_POINTS = 24, LEAST_MOVE = 0.01;
const STRAIGHT = [[0.3, 0.5], [0.7, 0.5]]; // what somebody without a mouse begins with

/** Points of frame, x and y in pixels. A thing moves evenly along its path, from the first frame to the last. */
export function timed(paths, frames, size) {
  const [width, height] = size.split("x").map(Number);
  return paths.map(path => {
    if (path[0].length > 2) return onePerFrame(path.map(([x, y, at]) => [Math.round(at * (frames - 1)), exact(x * width), exact(y * height)]));
    const steps = path.map(([x, y], place) => (place ? Math.hypot((x - path[place - 1][0]) * width, (y - path[place - 1][1]) * height) : 0));
    const whole = steps.reduce((sum, step) => sum + step, 0);
    let gone = 0;
    return onePerFrame(path.map(([x, y], place) => {
      gone += steps[place];
      const frame = whole ? Math.round((gone / whole) * (frames - 1)) : 0;
      return [frame, Math.round(x * width * 10) / 10, Math.round(y * height * 10) / 10];
    }));
  });
}

const onePerFrame = points => [...new Map(points.map(point => [point[0], point])).values()];
const exact = number => +number.toPrecision(12); // without the error of dividing and multiplying

/** The paths of a request's tracks, which keep their times. */
export function untimed(tracks, frames, size) {
  const [width, height] = size.split("x").map(Number);
  return tracks.map(track => track.map(([frame, x, y]) => [x / width, y / height, frame / (frames - 1 || 1)]));
}

const inside = value => Math.min(Math.max(value, 0), 1);

/** Leave out points of a long path, but not its ends. */
function thinned(path) {
  const step = Math.max((path.length - 1) / (MOST_POINTS - 1), 1);
  return Array.from({ length: Math.min(path.length, MOST_POINTS) }, (_, place) => path[Math.round(place * step)]);
}

export function Tracks({ field, path, value = [], faults, set, common, size, picture }) {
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
          ${[...value, drawn].filter(Array.isArray).map((points, place) => html`
            <polyline key=${place} points=${points.map(([x, y]) => `${x},${y}`).join(" ")} />`)}
        </svg>
      </div>
      ${value.map((points, place) => html`
        <div class="label points" key=${place} data-path="${path}.${place}">
          <${Typed} aria-label="Path ${place + 1}, in pixels" shown=${points.text ?? textOf(points, width, height)}
            ...${faultAttributes(faults[`${path}.${place}`], `path-${place}-fault`)}
            take=${text => set(value.with(place, pathOf(text, width, height)))} />
          <${IconButton} icon="close" label="Remove path ${place + 1}" onClick=${() => put(value.filter((_, number) => number !== place))} />
          ${faults[`${path}.${place}`] && html`<p class="fault" id="path-${place}-fault">${faults[`${path}.${place}`].message}</p>`}
        </div>`)}
      <${Button} icon="plus" class="quiet add" onClick=${() => set([...value, STRAIGHT])}>Add a straight path<//>
    </fieldset>`;
}

const textOf = (points, width, height) => points.map(([x, y]) => `${Math.round(x * width)},${Math.round(y * height)}`).join(" ");

/** The path of a text, for those who do not draw: x,y x,y and so on, with any spaces, commas, semicolons or brackets between. */
function pathOf(text, width, height) {
  const numbers = text.split(/[\s,;()[\]]+/).filter(Boolean).map(Number);
  if (!numbers.length || numbers.length % 2 || !numbers.every(Number.isFinite)) {
    return { text, message: "Give x and y of each point, such as 20,30 60,30." };
  }
  const points = Array.from({ length: numbers.length / 2 }, (_, place) => numbers.slice(2 * place, 2 * place + 2));
  const outside = points.find(([x, y]) => x < 0 || y < 0 || x > width || y > height);
  if (outside) return { text, message: `The point ${outside} lies outside of the frame, which has ${width} × ${height} pixels.` };
  return points.map(([x, y]) => [x / width, y / height]);
}
