// Turn a pipeline's JSON schema into form fields, check their values, and make the request body. Does not touch the page
import { randomKey } from "./api.js";
import { timed } from "./tracks.js";
import { words } from "./view.js";

const ELSEWHERE = new Set(["model", "pipeline", "prompt", "seconds", "strict", "flow", "draft", "metadata"]); // num_frames replaces seconds; nobody types a flow; a button makes drafts
const LABELS = {
  num_frames: "Length", num_inference_steps: "Steps", guidance_scale: "Guidance", fps: "Frames per second", loras: "LoRAs",
  input_reference: "First frame", first_frame_model: "First frame made by", image_strength: "Hold on to the first frame", scale: "Scale", image_url: "Image",
  video_url: "Video", audio_url: "Audio", sound: "Audio", keep_sound: "Keep audio", reference_sounds: "Reference audio",
  tracks: "Paths of things", reference_shows: "The video shows", control: "What to follow",
  user: "End user", stream: "Play while it is made", double_frame_rate: "Double the frame rate", next_prompts: "Prompts of later chunks", guidance_rescale: "Rescale",
  best_of: "Candidates to choose from", quality_threshold: "One more below a score of",
  guidance_interval: "Between noise levels", skip_guidance: "Skip guidance (STG)", projected_guidance: "Projected guidance (APG)",
};
export const GIVEN = "Given"; // what the video is made from
const GROUPS = {
  [GIVEN]: ["input_reference", "first_frame_model", "image_strength", "last_frame", "reference_images", "reference_videos",
    "reference_sounds", "reference_video", "reference_strength", "mask", "mask_video", "show_masked", "from_seconds", "to_seconds",
    "keep_sound", "sound", "tracks", "control", "reference_shows", "control_strength", "control_scale", "keyframes"],
  "": ["size", "num_frames", "num_inference_steps", "guidance_scale", "seed", "camera"],
  Guidance: ["negative_prompt", "guidance_scale_2", "guidance_rescale", "guidance_interval", "guidance_reuse_after",
    "skip_guidance", "projected_guidance"],
  Sampling: ["acceleration", "best_of", "quality_threshold", "sampler", "scheduler", "flow_shift", "boundary_ratio", "sigmas"],
  Output: ["fps", "upscale", "double_frame_rate", "output_format", "mute", "stream"],
  More: [],
};
const ORDER = Object.entries(GROUPS).flatMap(([group, names]) => names.map(name => [name, group]));
const GROUP_OF = Object.fromEntries(ORDER);
const PLACE = Object.fromEntries(ORDER.map(([name], place) => [name, place]));
const MEDIA = { video_url: "footage", audio_url: "sound", image_url: "picture" };
export const FILES = Object.values(MEDIA);
/** The key under which a body has the data URL of a field's file. */
export const urlKeyOf = ({ kind }) => Object.keys(MEDIA).find(key => MEDIA[key] === kind);
export const labelOf = name => LABELS[name] ?? words(name);
const NEEDS = {
  image_strength: "input_reference", reference_strength: "reference_video", show_masked: "reference_video", keep_sound: "reference_video",
};
const INSTEAD = { first_frame_model: "input_reference" }; // one or the other is given
const SHAPE = ["size", "num_frames", "fps"];
// Pipeline -> what the server takes from the given clip or sound, in place of the defaults in its schema.
const AS_GIVEN = { retake: SHAPE, optical_flow: SHAPE, audio_to_video: ["num_frames"] };
export const SHAPING = ["input_reference", "keyframes", "last_frame", "reference_video"]; // give their proportions
export const makesStills = ({ limits }) => limits.max_frames === 1;

/** A pipeline's fields in the form's order; of a task, if it is given: without those that it hides, with the one that it needs. */
export function fieldsOf(family, pipeline, { hides = [], needs } = {}, values = {}) {
  const root = family.pipelines[pipeline].fields;
  const idle = new Set([...ELSEWHERE, ...(makesStills(family) ? ["num_frames", "fps"] : [])]);
  const abilities = { ...family.abilities, loras: usable(family).length > 0, camera: family.abilities.camera?.length > 0 };
  const names = Object.keys(root.properties).filter(name => !idle.has(name) && abilities[name] !== false);
  const taken = needs === "reference_video" && values.reference_shows === "control" ? SHAPE : AS_GIVEN[pipeline] ?? [];
  // Sound files may have any length, and at a clip's own rate the server finds the nearest.
  const grid = "size" in root.properties && !taken.includes("fps") ? family.grid : { ...family.grid, time: 1 };
  const required = [...(root.required ?? []), needs], unit = grid.space * ("upscale" in root.properties ? 2 : 1); // a draft has half the size
  const shown = names.filter(name => ![name, NEEDS[name], INSTEAD[name]].some(one => hides.includes(one)));
  const fields = shown.map(name => bounded(describe(name, root.properties[name], root, required), { ...family, grid, unit }));
  // Paths are in pixels, so the page has to know their size.
  const isShaped = !shown.includes("tracks") && SHAPING.some(name => shown.includes(name) && values[name]);
  const follows = { size: isShaped, num_frames: shown.includes("reference_video") && Boolean(values.reference_video) };
  for (const field of fields) field.asGiven = taken.includes(field.name) || Boolean(follows[field.name]);
  return fields.sort((one, other) => (PLACE[one.name] ?? 99) - (PLACE[other.name] ?? 99));
}

const usable = ({ loras }) => loras.filter(({ fault }) => !fault);

/** What the family can follow in a video: all its controls but paths, which are drawn. */
export function controlsOf({ abilities, loras }) {
  const drawn = ["tracks", ...loras.filter(({ control }) => control === "tracks").map(({ name }) => name)];
  return abilities.control.filter(name => !drawn.includes(name));
}

export const groupOf = name => GROUP_OF[name] ?? "More";
export function groupsOf(fields) {
  const groups = Object.keys(GROUPS).map(group => [group, fields.filter(({ name }) => groupOf(name) === group)]);
  return groups.filter(([, inside]) => inside.length);
}

/** Whether a field has an effect, given the others. */
export const applies = ({ name, schema }, values) => {
  if (name in INSTEAD) return Boolean(schema.enum) && values[INSTEAD[name]] === undefined; // without other models there is no choice
  const isGiven = Object.entries(INSTEAD).some(([other, own]) => own === name && values[other] !== undefined);
  return !isGiven && (!(name in NEEDS) || values[NEEDS[name]] !== undefined);
};

/** The title that a field was declared with; not the one that pydantic makes of its name. */
const titleOf = (name, { title }) => (title === name.replaceAll("_", " ").replace(/\b./g, first => first.toUpperCase()) ? undefined : title);

function describe(name, raw, root, required = []) {
  const { schema: declared, nullable } = resolve(raw, root);
  // The control for a pair changes two default numbers. Any other tuple, as a plugin may have, is typed as a list.
  const isPair = Array.isArray(raw.default) && raw.default.length === 2 && raw.default.every(Number.isFinite);
  const { prefixItems, ...asList } = declared;
  const schema = prefixItems && !isPair ? { ...asList, items: { type: prefixItems[0].type } } : declared;
  const kind = kindOf(schema);
  const field = { name, kind, schema, nullable, required: required.includes(name), initial: raw.default ?? undefined,
    label: LABELS[name] ?? titleOf(name, raw) ?? words(name), help: raw.description ?? schema.description ?? "" };
  if (kind === "group") field.children = childrenOf(schema, root);
  if (kind === "rows") field.children = childrenOf(resolve(schema.items, root).schema, root);
  return field;
}

/** Resolve a reference. Alternatives of `null` (may be left out) and of a file are dropped. */
function resolve(raw, root) {
  if (raw.$ref) return resolve(root.$defs[raw.$ref.split("/").pop()], root);
  if (!raw.anyOf) return { schema: raw, nullable: false };
  const kept = raw.anyOf.filter(({ type, format }) => type !== "null" && format !== "binary");
  return { schema: resolve(kept[0], root).schema, nullable: kept.length < raw.anyOf.length };
}

function kindOf({ type, properties, enum: options, prefixItems, items }) {
  if (options) return "choice";
  if (properties) return Object.entries(MEDIA).find(([url]) => url in properties)?.[1] ?? "group";
  if (prefixItems) return "pair";
  if (items?.items?.prefixItems) return "tracks";
  if (type === "array") return items.$ref || items.properties ? "rows" : items.type === "string" ? "lines" : "numbers";
  return { integer: "number", number: "number", boolean: "toggle" }[type] ?? "text";
}

/** A medium in a list is either data or a file; the form has one field for both. */
function childrenOf({ properties, required }, root) {
  const medium = Object.keys(MEDIA).some(url => url in properties);
  const names = Object.keys(properties).filter(name => !(medium && name === "file"));
  return names.map(name => {
    const child = describe(name, properties[name], root, required);
    return name in MEDIA ? { ...child, kind: MEDIA[name], required: true, help: "" } : child;
  });
}

const narrowed = (field, limits) => ({ ...field, schema: { ...field.schema, ...limits } });
const choice = (field, options) => (options.length ? { ...narrowed(field, { enum: options }), kind: "choice" } : field);

/** What a field's schema lacks: the family's limits, its grid, and the features that it supports. */
const BOUNDS = {
  size: (field, { limits, grid, unit }) => ({ ...field, kind: "size", sizes: sizesOf(field.initial, limits, grid), limits, unit }),
  num_frames: (field, { limits, grid }) => ({
    ...narrowed(field, { minimum: limits.min_frames, maximum: limits.max_frames, every: grid.time }),
    kind: "length", help: "It becomes the nearest length that the model makes.",
  }),
  negative_prompt: field => (field.initial === "" ? field : { ...field, kind: "emptiable" }), // the model has one of its own
  num_inference_steps: (field, { limits }) => narrowed(field, { maximum: limits.max_steps }),
  seed: field => narrowed(field, { maximum: Number.MAX_SAFE_INTEGER }),
  upscale: (field, { abilities }) => choice(field, field.schema.enum.filter(scale => abilities.upscale.includes(scale))),
  camera: (field, { abilities }) => choice(field, ["auto", "none", ...abilities.camera]),
  best_of: field => choice(field, [1, 2, 4, 8]),
  control(field, family) {
    const controls = controlsOf(family), known = usable(family).map(({ control }) => control);
    if (controls.includes(field.initial)) return choice(field, controls);
    return { ...choice(field, controls), initial: undefined, required: !known.includes(field.initial) }; // it may be what a LoRA follows
  },
  loras(field, family) {
    const [name, ...more] = field.children;
    return { ...field, children: [choice(name, usable(family).map(lora => lora.name)), ...more] };
  },
  keyframes(field) {
    const children = field.children.map(child => ({ ...child, required: child.required && child.name !== "frame" }));
    return { ...field, kind: "keyframes", children, help: "Drag an image along the timeline, or move it with the arrow keys." };
  },
  tracks: field => ({ ...field, initial: undefined, help: "Draw where a thing goes, from its middle. It moves evenly along its path." }),
};
const bounded = (field, family) => BOUNDS[field.name]?.(field, family) ?? field;

/** Sizes with about the default number of pixels, whose sides fit the latent grid at half size, too. */
function sizesOf(usual, limits, grid) {
  const [width, height] = usual.split("x").map(Number), unit = 2 * grid.space;
  const fit = side => Math.min(Math.max(Math.round(side / unit) * unit, unit), limits.max_side);
  const shapes = { Square: 1, Wide: 16 / 9, Tall: 9 / 16 };
  const made = Object.entries(shapes).map(([name, ratio]) => {
    const side = Math.sqrt(width * height * ratio);
    return { name, value: `${fit(side)}x${fit(side / ratio)}` };
  });
  const others = made.filter(({ value }) => value !== usual);
  return others.length < made.length ? made : [{ name: "Usual", value: usual }, ...others];
}

// --- errors: path -> message
export function check(fields, values, at = "") {
  const wrong = {};
  for (const field of fields) {
    if (!applies(field, values)) continue;
    const value = values[field.name], path = at + field.name;
    if (value === undefined) {
      if (field.required && field.initial === undefined) wrong[path] = { missing: true, message: "This is needed." };
    } else Object.assign(wrong, CHECKS[field.kind]?.(field, value, path));
  }
  return wrong;
}

/** The paths at which the form's controls show errors. */
function* placesIn(fields, values, at = "") {
  for (const { name, kind, children } of fields.filter(field => applies(field, values))) {
    const path = at + name, value = values[name];
    yield path;
    if (kind === "group" && value) yield* placesIn(children, value, `${path}.`);
    if (!["rows", "keyframes", "tracks"].includes(kind)) continue;
    for (const [place, row] of (value ?? []).entries()) {
      yield `${path}.${place}`;
      if (kind === "rows") yield* placesIn(children, row, `${path}.${place}.`);
    }
  }
}

/** The path of the control that shows an error of `param`: its own or the nearest parent's. Nothing if the form has neither. */
export function placeOf(param, fields, values) {
  const path = `${param === "seconds" ? "num_frames" : param}.`;
  return ["prompt", ...placesIn(fields, values)].findLast(place => path.startsWith(`${place}.`));
}

/** The nearest number that the model takes, for a number that was typed. */
export function snapped({ minimum = -Infinity, maximum = Infinity, every = 1, type }, value) {
  if (typeof value !== "number" || !Number.isFinite(value)) return value;
  const whole = every > 1 ? 1 + Math.round((value - 1) / every) * every : type === "integer" ? Math.round(value) : value;
  const highest = every > 1 ? 1 + Math.floor((maximum - 1) / every) * every : maximum;
  return Math.min(Math.max(whole, minimum), highest);
}

/** The nearest size that the model makes. */
export function snappedSize({ unit, limits: { min_side: least, max_side: most } }, size) {
  if (!/^\d+x\d+$/.test(size)) return size;
  const fit = side => Math.min(Math.max(Math.round(side / unit), Math.ceil(least / unit)), Math.floor(most / unit)) * unit;
  return size.split("x").map(fit).join("x");
}

/** A size of these proportions, with no more than the model's usual area. */
function usualSize(field, ratio) {
  const [width, height] = field.initial.split("x");
  const across = Math.max(Math.round(Math.sqrt(width * height * ratio) / field.unit), 1) * field.unit;
  const down = Math.floor((width * height) / across / field.unit) * field.unit;
  return snappedSize(field, `${across}x${down}`);
}

/** Settings that suit a picture or clip of this shape, where none were chosen. */
export function fitted(fields, values, { width, height, seconds }) {
  const field = name => fields.find(one => one.name === name);
  const isOpen = name => field(name) && !field(name).asGiven && values[name] === undefined;
  const change = {};
  if (width && isOpen("size")) change.size = usualSize(field("size"), width / height);
  if (!(seconds > 0)) return change; // a picture
  const rate = values.fps ?? field("fps").initial;
  const length = Math.min(seconds, (values.num_frames ?? field("num_frames").initial) / rate);
  const cut = time => Math.floor(time * 100) / 100;
  if (isOpen("from_seconds")) change.from_seconds = cut((Number(values.to_seconds) || length) / 2);
  if (isOpen("to_seconds")) change.to_seconds = cut(values.from_seconds >= length ? seconds : length);
  return change;
}

const fault = (path, message) => ({ [path]: { message } });
const each = (values, make) => Object.assign({}, ...values.map(make));
const CHECKS = {
  number: ({ schema }, value, path) => numberFault(schema, value, path),
  group: ({ children }, value, path) => check(children, value, `${path}.`),
  pair: ({ schema }, value, path) => each(value, (number, place) => numberFault(schema.prefixItems[place], number, path)),
  numbers: ({ schema }, value, path) =>
    listFault(schema, numbersIn(value), path, "numbers") ?? each(numbersIn(value), number => numberFault(schema.items, number, path)),
  lines: ({ schema }, value, path) => listFault(schema, value.filter(Boolean), path, "lines"),
  rows: ({ schema, children, required }, value, path) =>
    listFault({ minItems: required ? 1 : 0, ...schema }, value, path, "entries")
    ?? each(value, (row, place) => check(children, row, `${path}.${place}.`)),
  size: ({ limits }, value, path) => sizeFault(limits, value, path),
  tracks: (_, value, path) => each(value, ({ message }, place) => message && fault(`${path}.${place}`, message)),
};
CHECKS.length = CHECKS.number;
CHECKS.keyframes = CHECKS.rows;

function numberFault(schema, value, path) {
  const { minimum, maximum, exclusiveMinimum, exclusiveMaximum, every } = schema;
  if (typeof value !== "number" || !Number.isFinite(value)) return fault(path, `Must be a number, got “${value}”.`);
  if (schema.type === "integer" && !Number.isInteger(value)) return fault(path, `Must be a whole number, got ${value}.`);
  if (value < minimum) return fault(path, `Must be at least ${minimum}, got ${value}.`);
  if (value > maximum) return fault(path, `Must be at most ${maximum}, got ${value}.`);
  if (value <= exclusiveMinimum) return fault(path, `Must be more than ${exclusiveMinimum}, got ${value}.`);
  if (value >= exclusiveMaximum) return fault(path, `Must be less than ${exclusiveMaximum}, got ${value}.`);
  if (every && (value - 1) % every) {
    return fault(path, `Must be 1 + a multiple of ${every}, got ${value}; nearest is ${1 + Math.round((value - 1) / every) * every}.`);
  }
  return {};
}

function listFault({ minItems = 0, maxItems = Infinity }, { length }, path, what) {
  if (length < minItems) return fault(path, `Needs at least ${minItems} of these ${what}.`);
  return length > maxItems ? fault(path, `May have ${maxItems} ${what} at most, got ${length}.`) : undefined;
}

function sizeFault({ min_side, max_side, max_pixels }, value, path) {
  const [width, height] = value.split("x").map(Number);
  if (!/^\d+x\d+$/.test(value)) return fault(path, "Give the width and the height in pixels.");
  const sides = [width, height].find(side => side < min_side || side > max_side);
  if (sides !== undefined) return fault(path, `Sides must be from ${min_side} to ${max_side} pixels, got ${sides}.`);
  return width * height > max_pixels ? fault(path, `At most ${max_pixels} pixels in all, got ${width * height}.`) : {};
}

const numbersIn = text => text.split(/[\s,;]+/).filter(Boolean).map(part => (isNaN(part) ? part : Number(part)));

// --- the request body
const same = (one, other) => JSON.stringify(one) === JSON.stringify(other);
const isDefault = ({ initial, asGiven }, value) => !asGiven && same(value, initial);

/** The fields that differ from the defaults, and the files that they name. */
export function bodyOf(fields, values, basics) {
  const files = {}, field = name => fields.find(one => one.name === name), valueOr = name => values[name] ?? field(name)?.initial;
  const keyframes = values.keyframes && placed(values.keyframes, valueOr("num_frames"));
  const size = field("size") && snappedSize(field("size"), valueOr("size"));
  const tracks = field("tracks") && values.tracks && timed(values.tracks.filter(Array.isArray), valueOr("num_frames"), size);
  const record = { ...basics, ...recordOf(fields, { ...values, keyframes, tracks }, files), ...(tracks && { size }) };
  const { num_frames, ...others } = record;
  const lacksRate = num_frames > 1 && field("fps")?.asGiven && !record.fps; // browsers do not tell a clip's frame rate
  return { record: lacksRate ? { ...others, seconds: num_frames / valueOr("fps") } : record, files };
}

/** A frame for each keyframe: those that nobody moved share the video evenly, from the first frame to the last. */
export function placed(keyframes, frames) {
  const last = frames - 1, even = place => (keyframes.length > 1 ? Math.round((place * last) / (keyframes.length - 1)) : 0);
  return keyframes.map((keyframe, place) => ({ ...keyframe, frame: Math.min(keyframe.frame ?? even(place), last) }));
}

function recordOf(fields, values, files, at = "") {
  const given = fields.filter(field => values[field.name] !== undefined && applies(field, values));
  const entries = given.map(field => [field.name, valueOf(field, values[field.name], files, at + field.name)]);
  const mayDiffer = name => (values.loras ? !SHAPE.includes(name) : name === "flow_shift"); // a LoRA or a size brings other defaults
  const isUsual = (field, value) => !mayDiffer(field.name) && isDefault(field, value);
  const differing = entries.filter(([, value], place) => value !== undefined && !isUsual(given[place], value));
  return Object.fromEntries(differing.map(([name, value]) => (name in MEDIA ? ["file", value] : [name, value])));
}

function valueOf(field, value, files, path) {
  if (field.kind === "group") return recordOf(field.children, value, files, `${path}_`);
  if (["rows", "keyframes"].includes(field.kind)) return value.map((row, place) => recordOf(field.children, row, files, `${path}_${place}_`));
  if (field.kind === "numbers") return numbersIn(value);
  if (field.kind === "size") return snappedSize(field, value);
  if (field.kind === "lines") return value.filter(Boolean);
  if (!FILES.includes(field.kind)) return value;
  files[path] = value;
  return field.name in MEDIA ? path : undefined; // files in a list need names, others are sent under their field's name
}

/** Options for fetch: JSON, or with files a form whose objects and lists are JSON texts. FormData would change its line breaks. */
export function requestOf({ record, files }) {
  if (Object.keys(files).length === 0) return { body: JSON.stringify(record), headers: { "content-type": "application/json" } };
  const boundary = randomKey();
  const part = (name, content, more = "") => [`--${boundary}\r\ncontent-disposition: form-data; name="${name}"${more}\r\n\r\n`, content, "\r\n"];
  const body = new Blob([
    ...Object.entries(record).flatMap(([name, value]) => part(name, typeof value === "string" ? value : JSON.stringify(value))),
    ...Object.entries(files).flatMap(([name, file]) => part(name, file, `; filename="${name}"`)),
    `--${boundary}--\r\n`,
  ]);
  return { body, headers: { "content-type": `multipart/form-data; boundary=${boundary}` } };
}
