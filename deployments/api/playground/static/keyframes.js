// Pictures on a timeline
import { PICTURE_TYPES } from "./pictures.js";
import { placed } from "./schema.js";
import { Icon, IconButton, Typed, duration, faultAttributes, html, numberOf, useEffect, useMemo, useRef } from "./view.js";

export function Keyframes({ field, path, value = [], faults, set, common, frames, rate }) {
  const input = useRef(null), rows = placed(value, frames);
  const change = (place, more) => set(value.map((row, at) => (at === place ? { ...row, ...more } : row)));
  const add = files => set([...value, ...Array.from(files, image_url => ({ image_url }))]);
  const remove = place => {
    set(value.length > 1 ? value.filter((_, at) => at !== place) : undefined);
    input.current.focus();
  };
  return html`
    <fieldset class="plain" data-path=${path}>
      <legend>${field.label}</legend>
      ${rows.length > 0 && html`
        <div class="timeline">
          ${rows.map((row, place) => html`
            <${Mark} key=${place} row=${row} place=${place} frames=${frames} rate=${rate} move=${frame => change(place, { frame })} />`)}
        </div>
        <p class="ends" aria-hidden="true"><span>Start</span><span>${duration((frames - 1) / rate)}</span></p>
        <ul class="marks">
          ${rows.map((row, place) => html`
            <li key=${place} data-path="${path}.${place}">
              <span>${row.image_url?.name} <small>${row.frame ? `at ${duration(row.frame / rate)}` : "at the start"}</small></span>
              <label>Strength
                <${Typed} inputmode="decimal" shown=${row.strength ?? 1} ...${faultAttributes(faults[`${path}.${place}`], `keyframe-${place}-fault`)}
                  take=${text => change(place, { strength: numberOf(text) })} /></label>
              <${IconButton} icon="close" label="Remove keyframe ${place + 1}" onClick=${() => remove(place)} />
              ${faults[`${path}.${place}`] && html`<p class="fault" id="keyframe-${place}-fault">${faults[`${path}.${place}`].message}</p>`}
            </li>`)}
        </ul>`}
      <label class="file">
        <${Icon} name="picture" />
        <span>${rows.length ? "More images" : "Images"}<small>Choose or drop them, the first one first</small></span>
        <input ref=${input} type="file" multiple class="away" accept=${PICTURE_TYPES} ...${common}
          onChange=${e => { add(e.target.files); e.target.value = ""; }} />
      </label>
    </fieldset>`;
}

/** A picture on the timeline, moved by the slider that lies over it. */
function Mark({ row, place, frames, rate, move }) {
  const url = useMemo(() => row.image_url && URL.createObjectURL(row.image_url), [row.image_url]);
  useEffect(() => () => url && URL.revokeObjectURL(url), [url]);
  const last = Math.max(frames - 1, 1);
  return html`
    <img src=${url} alt="" style=${{ "--at": row.frame / last }} />
    <input type="range" min="0" max=${last} value=${row.frame} aria-label="Time of keyframe ${place + 1}"
      aria-valuetext=${duration(row.frame / rate)} onInput=${e => move(Number(e.target.value))} />`;
}
