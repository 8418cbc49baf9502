// Turn the request that the server has stored for a video into a draft of the form
import { readBlob } from "./api.js";
import { FILES, fieldsOf, labelOf } from "./schema.js";
import { TASKS, tasksOf } from "./tasks.js";
import { untimed } from "./tracks.js";

const APART = ["model", "prompt", "draft"]; // the form has these outside of its values
const SHAPE = ["size", "num_frames", "fps"]; // the server names these even at their defaults
// How a file begins -> its extension. This only names the file.
const EXTENSIONS = [[/^.PNG/s, "png"], [/^GIF/, "gif"], [/^RIFF.{4}WEBP/s, "webp"], [/^RIFF/, "wav"], [/^.{4}ftyphei/s, "heic"],
  [/^.{4}ftypavif/s, "avif"], [/^.{4}ftyp/s, "mp4"], [/^\x1aE/, "webm"], [/^fLaC/, "flac"], [/^OggS/, "ogg"], [/^ID3/, "mp3"]];

async function fileOf(id, name, kind) {
  const blob = await readBlob(`v1/videos/${id}/uploads/${name}`);
  const beginning = String.fromCharCode(...new Uint8Array(await blob.slice(0, 12).arrayBuffer()));
  const [, extension = kind === "image" ? "jpeg" : "bin"] = EXTENSIONS.find(([mark]) => mark.test(beginning)) ?? [];
  return new File([blob], `${name}.${extension}`, { type: `${kind}/${extension}` });
}

/** The request's files by name. One that the server has lost or withholds is left out. */
async function filesOf({ id, files }) {
  const found = await Promise.all(Object.entries(files).map(async ([name, kind]) => [name, await fileOf(id, name, kind).catch(problem => {
    if (!problem.isGone && problem.status !== 409) throw problem;
  })]));
  return Object.fromEntries(found.filter(([, file]) => file));
}

/** A field's value as its control has it. */
function valueOf(field, value, context) {
  const inner = record => valuesOf(field.children, record, context);
  if (field.kind === "group") return inner(value);
  if (field.kind === "numbers") return value.join(", ");
  if (field.kind === "tracks") return untimed(value, context.num_frames, context.size);
  if (!["rows", "keyframes"].includes(field.kind)) return value;
  const medium = field.children.find(({ kind }) => FILES.includes(kind));
  return value.map(row => ({ ...inner(row), ...(medium && { [medium.name]: context.files[row.file] }) }));
}

const valuesOf = (fields, record, context) =>
  Object.fromEntries(fields.filter(({ name }) => name in record).map(field => [field.name, valueOf(field, record[field.name], context)]));

/** The `draft` that sends a request again, and the labels of what it is `lacking` for that. */
export async function draftOf(request, family) {
  const { fields: record } = request, [model, pipeline] = record.model.split("/"), files = await filesOf(request);
  const listed = Object.values(record).filter(Array.isArray).flat().map(row => row.file);
  const alone = Object.keys(request.files).filter(name => !listed.includes(name));
  const names = [...Object.keys(record).filter(name => !APART.includes(name)), ...alone];
  const tasks = tasksOf(family).filter(task => TASKS[task].ways.includes(pipeline));
  const choices = (tasks.length ? tasks : ["text"]).map(task => {
    const fields = fieldsOf(family, pipeline, TASKS[task], { ...record, ...files }), { needs } = TASKS[task];
    const hidden = names.filter(name => !fields.some(field => field.name === name) && !SHAPE.includes(name));
    return { task, fields, hidden, misfit: 2 * hidden.length + Number(Boolean(needs) && !names.includes(needs)) };
  });
  const [{ task, fields, hidden }] = choices.sort((one, other) => one.misfit - other.misfit);
  const values = { ...valuesOf(fields, record, { ...record, files }), ...Object.fromEntries(alone.map(name => [name, files[name]])) };
  const isPlain = !Object.keys(request.files).length && !record.tracks; // else the shape would follow from the media
  for (const { name, initial } of fields) if (isPlain && SHAPE.includes(name) && values[name] === initial) delete values[name];
  const lacking = [...hidden, ...Object.keys(request.files).filter(name => !files[name])];
  if (!Number.isSafeInteger(values.seed)) { // a browser's numbers would round it
    delete values.seed;
    lacking.push("seed");
  }
  return { draft: { model, task, pipeline, prompt: record.prompt, values }, lacking: lacking.map(labelOf) };
}
