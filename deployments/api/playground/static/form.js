// The form's controls. Each has the path of its field, so that errors are shown at the right one
import { Button, Icon, IconButton, Typed, reducesMotion, duration, html, numberOf, useEffect, useMemo, useRef, words } from "./view.js";
import { Keyframes } from "./keyframes.js";
import { PICTURE_TYPES, mediumOf } from "./pictures.js";
import { Tracks } from "./tracks.js";
import { GIVEN, applies, groupOf, groupsOf, snapped, snappedSize } from "./schema.js";

const idOf = path => `field-${path.replaceAll(".", "-")}`;

const elementAt = path => document.querySelector(`[data-path="${CSS.escape(path)}"]`);

/** Focus a field, and open the section that hides it. */
export function focusField(path) {
  const place = elementAt(path);
  for (let around = place.closest("details"); around; around = around.parentElement.closest("details")) around.open = true;
  const control = place.matches("input, select, textarea") ? place : place.querySelector("input, select, textarea, button");
  control.focus({ preventScroll: true });
  place.scrollIntoView({ block: "center", behavior: reducesMotion() ? "auto" : "smooth" });
}

/** What the video is made from: pictures, clips and how they are used. */
export function Given(shared) {
  const inside = shared.fields.filter(({ name }) => groupOf(name) === GIVEN);
  return inside.length > 0 && html`<div class="fields"><${Controls} ...${shared} inside=${inside} /></div>`;
}

/** The other settings of a pipeline: the common ones, then sections with the rest. `more`: what the last section begins with. */
export function Settings({ more, ...shared }) {
  const { fields, values, faults } = shared, groups = useMemo(() => groupsOf(fields), [fields]);
  return groups.filter(([group]) => group !== GIVEN).map(([group, inside]) => {
    const controls = html`${group === "More" && more}<${Controls} ...${shared} inside=${inside} />`;
    if (!group) return html`<div class="fields" key="usual">${controls}</div>`;
    const changed = inside.filter(({ name }) => values[name] !== undefined).length;
    const faulty = Object.keys(faults).some(path => inside.some(({ name }) => name === path.split(".")[0]));
    return html`
      <details class="group" key=${group}>
        <summary>
          <span>${group}</span>
          ${faulty ? html`<small class="bad">needs a look</small>` : changed > 0 && html`<small>${changed} changed</small>`}
        </summary>
        <div class="fields">${controls}</div>
      </details>`;
  });
}

/** `sampling`: what the server's plan has. It is shown in place of the schema's defaults, which a LoRA or a size may change. */
function Controls({ fields, inside, values, faults, set, planned, sampling = {} }) {
  const [frames, rate, size] = ["num_frames", "fps", "size"].map(name => values[name] ?? fields.find(field => field.name === name)?.initial);
  const video = { frames: frames > 0 ? frames : 1, rate: rate > 0 ? rate : 1, size, planned, picture: values.input_reference };
  const isPlanned = ({ name }) => name in sampling && values[name] === undefined;
  const shown = field => (isPlanned(field) ? { ...field, initial: sampling[field.name] } : field);
  return inside.filter(field => applies(field, values)).map(field => html`
    <${Field} key=${field.name} field=${shown(field)} path=${field.name} value=${values[field.name]} faults=${faults} video=${video}
      set=${value => set(field.name, value)} />`);
}

/** A control with its label, help text and error. */
function Field({ field, path, value, faults, set, video }) {
  const id = idOf(path), wrong = faults[path]?.message;
  const about = [field.help && `${id}-help`, wrong && `${id}-fault`].filter(Boolean).join(" ") || undefined;
  const common = { id, "data-path": path, "aria-describedby": about, "aria-invalid": wrong ? "true" : undefined };
  const Control = CONTROLS[field.kind];
  return html`
    <div class="field kind-${field.kind} ${wrong ? "wrong" : ""}">
      <${Control} field=${field} path=${path} value=${value} faults=${faults} set=${set} common=${common} ...${video} />
      ${field.help && html`<p class="help" id="${id}-help">${field.help}</p>`}
      <div aria-live="polite">${wrong && html`<p class="fault" id="${id}-fault">${wrong}</p>`}</div>
    </div>`;
}

const Label = ({ field, common, children }) => html`<div class="label"><label for=${common.id}>${field.label}</label>${children}</div>`;

function Text({ field, value, set, common }) {
  return html`
    <${Label} field=${field} common=${common} />
    <input type="text" ...${common} value=${value ?? ""} placeholder=${field.initial ?? ""}
      onInput=${e => set(e.target.value || undefined)} />`;
}

/** A text that has a default. Left alone it means that default, so a checkbox asks for the empty text. */
function Emptiable({ field, value, set, common }) {
  const isEmpty = value === "";
  return html`
    <${Text} field=${isEmpty ? { ...field, initial: "" } : field} value=${value} set=${set} common=${common} />
    <label class="toggle">
      <input type="checkbox" checked=${isEmpty} onChange=${e => set(e.target.checked ? "" : undefined)} />
      <span>No ${field.label.toLowerCase()}</span>
    </label>`;
}

/** A negative seed means a random one. No other seed is near to one, so none is snapped. */
const seedOf = text => (text < 0 ? undefined : numberOf(text));

/** A number field, with a slider if it has a minimum and a maximum. When it is left, its number becomes one that the model takes. */
function NumberControl({ field, value, set, common }) {
  const { minimum, exclusiveMinimum, maximum, exclusiveMaximum, every, type } = field.schema;
  const low = minimum ?? exclusiveMinimum, high = maximum ?? exclusiveMaximum;
  const step = every ?? (type === "integer" ? 1 : high - low > 10 ? 0.5 : 0.05);
  const shown = field.asGiven ? value : value ?? field.initial;
  const random = field.name === "seed";
  return html`
    <${Label} field=${field} common=${common}>
      <${Typed} inputmode=${type === "integer" ? "numeric" : "decimal"} ...${common} shown=${shown}
        placeholder=${random ? "random" : field.asGiven ? "as given" : field.initial} take=${text => set(numberOf(text))}
        settle=${text => set(random ? seedOf(text) : snapped(field.schema, numberOf(text)))} />
    <//>
    ${high - low <= 1000 && html`
      <input type="range" aria-label=${field.label} min=${low} max=${high} step=${step} value=${shown ?? low}
        style=${{ "--at": (shown - low) / (high - low) || 0 }} onInput=${e => set(Number(e.target.value))} />`}`;
}

/** The video's length in seconds. Its value is a number of frames that the model makes. */
function Length({ field, value, set, common, rate }) {
  const frames = value ?? field.initial, { minimum, maximum, every } = field.schema;
  const take = text => set(typeof numberOf(text) === "number" ? snapped(field.schema, numberOf(text) * rate) : numberOf(text));
  const seconds = typeof frames === "number" ? +(frames / rate).toFixed(2) : frames;
  const isGiven = field.asGiven && value === undefined;
  const shown = isGiven ? "As given" : frames === 1 ? "Still image" : duration(frames / rate);
  return html`
    <${Label} field=${field} common=${common}>
      <${Typed} inputmode="decimal" ...${common} shown=${isGiven ? "" : seconds} placeholder=${isGiven ? "as given" : seconds} take=${take} />
      <span class="note">${frames === 1 ? "s, a still" : "seconds"}</span>
    <//>
    <input type="range" aria-label="Length" aria-valuetext=${shown} min=${minimum} max=${maximum} step=${every} value=${frames}
      style=${{ "--at": (frames - minimum) / (maximum - minimum) || 0 }} onInput=${e => set(Number(e.target.value))} />`;
}

function Choice({ field, value, set, common }) {
  const options = field.schema.enum, chosen = value ?? field.initial;
  const pick = event => set(options[event.target.value] ?? undefined);
  return html`
    <${Label} field=${field} common=${common}>
      <select ...${common} value=${options.indexOf(chosen)} onChange=${pick}>
        ${chosen !== undefined && !options.includes(chosen)
          ? html`<option value="-1">${String(chosen).replaceAll("_", " ")}</option>`
          : field.initial === undefined && html`<option value="-1">${field.required ? "Choose…" : "Automatic"}</option>`}
        ${options.map((option, place) => html`<option key=${option} value=${place}>${String(option).replaceAll("_", " ")}</option>`)}
      </select>
    <//>`;
}

function Toggle({ field, value, set, common }) {
  const on = value ?? field.initial ?? false;
  return html`
    <label class="toggle">
      <input type="checkbox" ...${common} checked=${on} onChange=${e => set(e.target.checked)} /><span>${field.label}</span>
    </label>`;
}

function Size({ field, value, set, common, planned }) {
  const isGiven = field.asGiven && value === undefined;
  const chosen = isGiven ? "x" : value ?? field.initial, preset = isGiven || field.sizes.some(size => size.value === chosen);
  const [width, height] = chosen.split("x"), settle = () => set(snappedSize(field, chosen));
  return html`
    <fieldset class="plain" data-path=${common["data-path"]} aria-describedby=${common["aria-describedby"]}>
      <legend>Size</legend>
      <div class="chips">
        ${field.asGiven && html`
          <label class="chip"><input type="radio" name="size" checked=${isGiven} onChange=${() => set(undefined)} />
            <span>As given<small>${isGiven && planned?.replace("x", " × ")}</small></span></label>`}
        ${field.sizes.map(size => html`
          <label key=${size.name} class="chip">
            <input type="radio" name="size" checked=${size.value === chosen} onChange=${() => set(size.value)} />
            <${Shape} value=${size.value} /><span>${size.name}<small>${size.value.replace("x", " × ")}</small></span>
          </label>`)}
        <label class="chip own ${preset ? "" : "chosen"}">
          <span class="pair">
            <input type="text" inputmode="numeric" aria-label="Width in pixels" aria-invalid=${common["aria-invalid"]} value=${width}
              onInput=${e => set(`${e.target.value}x${height}`)} onChange=${settle} />
            <span aria-hidden="true">×</span>
            <input type="text" inputmode="numeric" aria-label="Height in pixels" aria-invalid=${common["aria-invalid"]} value=${height}
              onInput=${e => set(`${width}x${e.target.value}`)} onChange=${settle} />
          </span>
        </label>
      </div>
    </fieldset>`;
}

function Shape({ value }) {
  const [width, height] = value.split("x").map(Number), scale = 14 / Math.max(width, height);
  const [w, h] = [width * scale, height * scale];
  return html`
    <svg class="shape" viewBox="0 0 16 16" aria-hidden="true"><rect x=${8 - w / 2} y=${8 - h / 2} width=${w} height=${h} rx="1.5" /></svg>`;
}

function Pair({ field, value, set, common }) {
  const both = value ?? field.initial;
  const put = (place, number) => set(both.map((old, at) => (at === place ? number ?? field.initial[place] : old)));
  return html`
    <fieldset class="plain" data-path=${common["data-path"]} aria-describedby=${common["aria-describedby"]}>
      <legend>${field.label}</legend>
      <span class="pair">
        ${both.map((number, place) => html`
          <${Typed} inputmode="decimal" aria-label=${["Lowest", "Highest"][place]} aria-invalid=${common["aria-invalid"]}
            shown=${number} take=${text => put(place, numberOf(text))} />`)}
      </span>
    </fieldset>`;
}

function Lines({ field, value, set, common }) {
  return html`
    <${Label} field=${field} common=${common} />
    <textarea ...${common} rows="2" placeholder="One to a line" value=${(value ?? []).join("\n")}
      onInput=${e => set(e.target.value ? e.target.value.split("\n") : undefined)}></textarea>`;
}

/** An object whose fields are switched on together. */
function Group({ field, path, value, faults, set, common }) {
  return html`
    <label class="toggle">
      <input type="checkbox" ...${common} checked=${value !== undefined} onChange=${e => set(e.target.checked ? {} : undefined)} />
      <span>${field.label}</span>
    </label>
    ${value !== undefined && html`
      <fieldset class="nested"><legend class="away">${field.label}</legend>
        <${Children} fields=${field.children} at="${path}." values=${value} faults=${faults} set=${set} />
      </fieldset>`}`;
}

function Children({ fields, at, values, faults, set }) {
  return fields.map(child => html`
    <${Field} key=${child.name} field=${child} path=${at + child.name} value=${values[child.name]} faults=${faults}
      set=${value => set({ ...values, [child.name]: value })} />`);
}

function Rows({ field, path, value = [], faults, set, common }) {
  const list = useRef(null), grown = useRef(false);
  useEffect(() => {
    if (grown.current) list.current.querySelector("fieldset:last-of-type :is(input, select)")?.focus();
    grown.current = false;
  }, [value.length]);
  const put = rows => set(rows.length ? rows : undefined);
  const remove = place => { put(value.filter((_, at) => at !== place)); list.current.querySelector(".add").focus(); };
  const add = () => { grown.current = true; put([...value, {}]); };
  const one = words(field.name).replace(/s$/, "").replace("sound", "audio");
  return html`
    <fieldset class="plain" ref=${list} data-path=${path} aria-describedby=${common["aria-describedby"]}>
      <legend>${field.label}</legend>
      ${value.map((row, place) => html`
        <fieldset class="nested row" data-path="${path}.${place}" key=${place}>
          <legend class="away">${one} ${place + 1}</legend>
          <${Children} fields=${field.children} at="${path}.${place}." values=${row} faults=${faults}
            set=${changed => put(value.map((old, at) => (at === place ? changed : old)))} />
          ${faults[`${path}.${place}`] && html`<p class="fault">${faults[`${path}.${place}`].message}</p>`}
          <${IconButton} icon="close" label="Remove ${one.toLowerCase()} ${place + 1}" onClick=${() => remove(place)} />
        </fieldset>`)}
      <${Button} icon="plus" class="quiet add" onClick=${add}>Add<//>
    </fieldset>`;
}

const MEDIA = {
  picture: [PICTURE_TYPES, "an image", ({ url }) => html`<img src=${url} alt="" />`],
  footage: ["video/mp4,video/quicktime,video/webm", "a video", ({ url }) => html`<video src=${url} muted></video>`],
  sound: ["audio/*,video/mp4,video/webm", "an audio file", ({ url }) => html`<audio src=${url}></audio>`],
};

/** A file field: choose a file, or drop it on the control. */
function Medium({ field, value, set, common }) {
  const url = useMemo(() => value && URL.createObjectURL(value), [value]);
  useEffect(() => () => url && URL.revokeObjectURL(url), [url]);
  const input = useRef(null);
  const take = files => files[0] && set(files[0]);
  const drop = event => { // other kinds of files are for the form, which finds their task
    const [file] = event.dataTransfer.files;
    if (!file || mediumOf(file) !== { picture: "image", footage: "video", sound: "audio" }[field.kind]) return;
    event.preventDefault();
    take([file]);
  };
  const clear = () => { set(undefined); input.current.focus(); };
  const [accept, what, Shown] = MEDIA[field.kind];
  return html`
    <div class="drop" onDragOver=${e => e.preventDefault()} onDrop=${drop}>
      <label class="file">
        ${url ? html`<${Shown} url=${url} />` : html`<${Icon} name="picture" />`}
        <span>${field.label}<small>${value ? value.name : `Choose or drop ${what}`}</small></span>
        <input ref=${input} type="file" class="away" accept=${accept} ...${common}
          onChange=${e => { take(e.target.files); e.target.value = ""; }} />
      </label>
      ${value && html`<${IconButton} icon="close" label="Remove ${value.name}" onClick=${clear} />`}
    </div>`;
}

const CONTROLS = {
  number: NumberControl, length: Length, keyframes: Keyframes, choice: Choice, toggle: Toggle, size: Size, pair: Pair, lines: Lines,
  group: Group, rows: Rows, tracks: Tracks,
  picture: Medium, footage: Medium, sound: Medium, text: Text, numbers: Text, emptiable: Emptiable,
};
