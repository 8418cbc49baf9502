// Show a request as code: curl, Python with OpenAI's client, Python with AIPROD's client, JavaScript
import { urlKeyOf } from "./schema.js";
import { CopyButton, Tabs, html, useEffect, useMemo, useState } from "./view.js";

/** An expression among the values of a body. */
class Code {
  constructor(text) {
    this.text = text;
  }
}

/** A value as source code, with the language's own words for `constants`. */
function literal(value, constants = {}) {
  if (value instanceof Code) return value.text;
  if (Array.isArray(value)) return `[${value.map(inner => literal(inner, constants)).join(", ")}]`;
  if (value === null || typeof value !== "object") return (typeof value !== "string" && constants[value]) || JSON.stringify(value);
  return `{${Object.entries(value).map(([name, inner]) => `${JSON.stringify(name)}: ${literal(inner, constants)}`).join(", ")}}`;
}

const python = value => literal(value, { null: "None", true: "True", false: "False" });
const quoted = text => `'${text.replaceAll("'", String.raw`'\''`)}'`;
const server = () => new URL(".", document.baseURI).href.replace(/\/$/, "");
const OPENAI = ["prompt", "model", "size"]; // parameters of OpenAI's client; the rest goes into extra_body

/** The name of the file to write. */
function fileOf({ model, output_format: format, num_frames: frames }, isImage) {
  if (model.endsWith("/text_to_audio")) return `sound.${format ?? "m4a"}`;
  return `video.${format ?? (isImage || frames === 1 ? "png" : "mp4")}`;
}

const isFileList = value => Array.isArray(value) && value.some(row => row?.file);
/** The files that are fields themselves. The others are named by the rows of a list. */
function ownFiles({ record, files }) {
  const listed = Object.values(record).filter(isFileList).flat().map(({ file }) => file);
  return Object.entries(files).filter(([name]) => !listed.includes(name));
}

/** The body as JSON has it: with the expression `dataUrl(file)` in the place of each file. */
function inlined(request, dataUrl) {
  const { record, files, fields } = request, field = name => fields.find(one => one.name === name);
  const url = (medium, file) => (file ? { [urlKeyOf(medium)]: new Code(dataUrl(file)) } : {});
  const rows = name => record[name].map(({ file, ...row }) => ({ ...row, ...url(field(name).children.find(urlKeyOf), files[file]) }));
  return Object.fromEntries([
    ...Object.entries(record).map(([name, value]) => [name, isFileList(value) ? rows(name) : value]),
    ...ownFiles(request).map(([name, file]) => [name, url(field(name), file)]),
  ]);
}

const text = value => (typeof value === "string" ? value : JSON.stringify(value));
/** A file's name as curl reads it after `@`: unquoted, it would end at a semicolon or a comma. */
const curlFile = ({ name }) => `"${name.replace(/["\\]/g, String.raw`\$&`)}"`;

function curl({ record, files, saveAs }) {
  const form = [
    // -F would take a text that begins with < or @ for the name of a file.
    ...Object.entries(record).map(([name, value]) => `--form-string ${quoted(`${name}=${text(value)}`)}`),
    ...Object.entries(files).map(([name, file]) => `-F ${quoted(`${name}=@${curlFile(file)}`)}`),
  ];
  const json = ["-H 'content-type: application/json'", `-d ${quoted(JSON.stringify(record))}`];
  const body = Object.keys(files).length ? form : json;
  const parts = [`curl --fail-with-body ${server()}/v1/videos/sync -o ${saveAs}`, '-H "authorization: Bearer $AIPROD_API_KEY"', ...body];
  return `# makes the video, waits for it and saves it\n${parts.join(" \\\n  ")}`;
}

const DATA_URL = `
def data_url(path):
    return "data:application/octet-stream;base64," + base64.b64encode(pathlib.Path(path).read_bytes()).decode()

`;

/** A value of extra_body. OpenAI's client sends a form, which has objects and lists as JSON, and leaves an empty text out of it. */
const formValue = value => (typeof value === "object" ? `json.dumps(${python(value)})` : python(value === "" ? " " : value));

function openai(request) {
  const { record, files, saveAs } = request, known = OPENAI.filter(name => name in record);
  const others = Object.entries(inlined(request, ({ name }) => `data_url(${python(name)})`)).filter(([name]) => !OPENAI.includes(name));
  const extra = others.map(([name, value]) => [name, name in files ? python(value) : formValue(value)]);
  const lines = known.map(name => `    ${name}=${python(record[name])},`);
  if (extra.length) lines.push("    extra_body={", ...extra.map(([name, value]) => `        "${name}": ${value},`), "    },");
  const withFiles = Object.keys(files).length > 0;
  const nested = extra.some(([, value]) => value.startsWith("json."));
  const imports = [withFiles && "base64", nested && "json", withFiles && "mimetypes", "os", withFiles && "pathlib"].filter(Boolean);
  return `${imports.map(name => `import ${name}\n`).join("")}
from openai import OpenAI
${withFiles ? `\n${DATA_URL}` : ""}
client = OpenAI(base_url="${server()}/v1", api_key=os.environ.get("AIPROD_API_KEY", "none"))
video = client.videos.create_and_poll(
${lines.join("\n")}
)
client.videos.download_content(video.id).write_to_file("${saveAs}")
`;
}

const NATIVE = ["model", "size", "num_frames", "seconds", "fps", "num_inference_steps", "guidance_scale", "negative_prompt", "seed",
  "image_strength", "reference_strength", "output_format"];

/** A keyframe as a value of AIPROD's client. */
const keyframe = ({ file, frame, strength }, files) =>
  `Keyframe(${bytesOf(files[file])}, frame=${frame}${strength === undefined ? "" : `, strength=${strength}`})`;
const bytesOf = file => `Path(${file ? python(file.name) : '"picture.png"'}).read_bytes()`;

function native(request) {
  const { record, files, saveAs } = request, { prompt, loras, keyframes: frames, ...plain } = record;
  const named = NATIVE.filter(name => name in plain), lists = Object.keys(plain).filter(name => isFileList(plain[name]));
  const more = Object.fromEntries(Object.entries(plain).filter(([name]) => !NATIVE.includes(name) && !lists.includes(name)));
  const settings = [
    ...named.map(name => `${name}=${python(plain[name])}`),
    ...ownFiles(request).map(([name, file]) => `${name === "input_reference" ? "image" : name}=${bytesOf(file)}`),
    ...lists.map(name => `${name}=[${plain[name].map(({ file }) => bytesOf(files[file])).join(", ")}]`),
    loras && `loras=${python(Object.fromEntries(loras.map(({ name, scale = 1 }) => [name, scale])))}`,
    frames && `keyframes=(${frames.map(row => `${keyframe(row, files)}, `).join("")})`,
    Object.keys(more).length > 0 && `more=${python(more)}`,
  ].filter(Boolean);
  const paths = Object.keys(files).length ? "from pathlib import Path\n\n" : "";
  return `${paths}from aiprod_client import Client, ${frames ? "Keyframe, " : ""}VideoSettings

settings = VideoSettings(
${settings.map(setting => `    ${setting},`).join("\n")}
)
with Client("${server()}") as client:  # the key is $AIPROD_API_KEY
    video = client.wait(client.create(${python(prompt)}, settings))
    client.download(video, "${saveAs}")
`;
}

/** A form's lines, unless a text has a line break, which FormData would change. */
function formLines({ record, files }) {
  if (!Object.keys(files).length || Object.values(record).some(value => /[\r\n]/.test(text(value)))) return undefined;
  const fields = Object.entries(record).map(([name, value]) => `body.set(${JSON.stringify(name)}, ${JSON.stringify(text(value))});`);
  const media = Object.entries(files).map(([name, file]) => {
    const named = JSON.stringify(file.name);
    return `body.set(${JSON.stringify(name)}, new Blob([await readFile(${named})]), ${named});`;
  });
  return ["const body = new FormData();", ...fields, ...media];
}

function jsonLines(request) {
  const fields = Object.entries(inlined(request, ({ name }) => `await dataUrl(${JSON.stringify(name)})`));
  const dataUrl = 'const dataUrl = async path => "data:application/octet-stream;base64," + (await readFile(path, "base64"));';
  const lines = ["const body = JSON.stringify({", ...fields.map(([name, value]) => `  ${name}: ${literal(value)},`), "});"];
  return Object.keys(request.files).length ? [dataUrl, ...lines] : lines;
}

function javascript(request) {
  const { files, saveAs } = request, form = formLines(request), body = form ?? jsonLines(request);
  return `// Node 20 or newer, saved as video.mjs
import { ${Object.keys(files).length ? "readFile, " : ""}writeFile } from "node:fs/promises";

const headers = { authorization: \`Bearer \${process.env.AIPROD_API_KEY}\` };
async function call(path, options = {}) {
  const response = await fetch(\`${server()}/v1/\${path}\`, { ...options, headers: { ...headers, ...options.headers } });
  if (!response.ok) throw new Error(await response.text());
  return response;
}

${body.join("\n")}
const request = { method: "POST", body${form ? "" : ', headers: { "content-type": "application/json" }'} };
let video = await (await call("videos", request)).json();
while (["queued", "in_progress"].includes(video.status)) {
  await new Promise(resolve => setTimeout(resolve, 1000));
  video = await (await call(\`videos/\${video.id}\`)).json();
}
if (video.status !== "completed") throw new Error(video.error?.message ?? video.status);
await writeFile("${saveAs}", (await call(\`videos/\${video.id}/content\`)).body);
`;
}

const KINDS = {
  curl: ["curl", curl], openai: ["Python, openai", openai], native: ["Python, aiprod_client", native], javascript: ["JavaScript", javascript],
};

/** A link that saves a file of the form, which may have come from the server and be on no disk. */
function FileLink({ file }) {
  const url = useMemo(() => URL.createObjectURL(file), [file]);
  useEffect(() => () => URL.revokeObjectURL(url), [url]);
  return html`<a href=${url} download=${file.name}>${file.name}</a>`;
}

/** The files under names that differ, since code finds them by name. */
function namedApart(files) {
  const first = new Map(Object.values(files).toReversed().map(file => [file.name, file]));
  const apart = (name, file) => (first.get(file.name) === file ? file : new File([file], `${name}-${file.name}`, { type: file.type }));
  return Object.fromEntries(Object.entries(files).map(([name, file]) => [name, apart(name, file)]));
}

/** The `body` that the form sends next, in each language. */
export function Snippets({ body: { record, files: given }, fields, isImage, saveAs = fileOf(record, isImage), children }) {
  const [kind, choose] = useState("curl"), files = useMemo(() => namedApart(given), [given]);
  const text = KINDS[kind][1]({ record, files, fields, saveAs });
  const links = [...new Set(Object.values(files))].map((file, place) => html`${place > 0 && ", "}<${FileLink} file=${file} />`);
  return html`
    <details class="group code">
      <summary><span>Use it from code</span></summary>
      ${children}
      <${Tabs} name="snippet" label="Language" options=${Object.entries(KINDS).map(([name, [label]]) => [name, label])} chosen=${kind}
        choose=${choose} />
      <pre tabindex="0" aria-label="The request as code"><code>${text}</code></pre>
      ${links.length > 0 && html`<p class="help">It reads ${links} from the folder in which it runs.</p>`}
      <${CopyButton} text=${text} />
    </details>`;
}
