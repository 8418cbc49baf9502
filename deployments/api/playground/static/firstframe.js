// The first frame of a drawn path, which the page has the model make when none is given
import { create, read, readBlob } from "./api.js";
import { isDemo } from "./ideas.js";
import { snappedSize } from "./schema.js";
import { isLive } from "./stream.js";

const made = new WeakMap(); // a frame that the page has made -> its request as text, and the point that its thing was moved to
export const FRAME_NAME = "from-the-prompt.png";
const WAIT_SECONDS = 20; // of one request: proxies end those that are silent for long
const THING = 0.7; // pixels that differ from the ground by this share of the largest difference

/** The request for a first frame, if paths need one, and there is none or the page's own is of another prompt. */
export function stillFor({ family, task, fields, body: { record } }, values) {
  if (task !== "draw" || record.first_frame_model || family.loras.some(({ control, fault }) => control === "tracks" && !fault)) return undefined;
  const size = fields.find(({ name }) => name === "size"), { prompt, seed, loras, user } = record, frame = values.input_reference;
  const still = { model: family.id, prompt, seed, loras, user, size: snappedSize(size, values.size ?? size.initial), num_frames: 1 };
  const isStale = made.has(frame) && isDemo(family) && made.get(frame).asked !== JSON.stringify(still);
  return !frame || isStale ? { record: still, files: {} } : undefined;
}

/** Have a frame made, and wait for it. `onCreated` gets the id of its job. Throws an AbortError if that is cancelled. */
export async function makeFrame(still, onCreated) {
  let job = await create("v1/videos", still.record);
  onCreated(job.id);
  while (isLive(job)) job = await read(`v1/videos/${job.id}?wait=${WAIT_SECONDS}`);
  if (job.status === "cancelled" || job.error?.code === "cancelled") throw new DOMException("It was cancelled.", "AbortError");
  if (job.error) throw new Error(`The first frame failed: ${job.error.message}`);
  return keep(await readBlob(`v1/videos/${job.id}/content`), { asked: JSON.stringify(still.record) });
}

function keep(picture, facts) {
  const frame = new File([picture], FRAME_NAME, { type: picture.type });
  made.set(frame, facts);
  return frame;
}

/** The page's own frame of one flat thing, moved so that the thing is where a path begins. Any other frame stays as it is. */
export async function beginningAt(frame, [x, y]) {
  if (!made.has(frame) || made.get(frame).at === `${x},${y}`) return frame;
  const original = made.get(frame).original ?? frame, picture = await createImageBitmap(original), { width, height } = picture;
  const canvas = new OffscreenCanvas(width, height), pen = canvas.getContext("2d");
  pen.drawImage(picture, 0, 0);
  const { ground, centre } = findThing(pen.getImageData(0, 0, width, height));
  pen.fillStyle = `rgb(${ground})`;
  pen.fillRect(0, 0, width, height);
  pen.drawImage(picture, Math.round(x * width - centre[0]), Math.round(y * height - centre[1]));
  return keep(await canvas.convertToBlob({ type: "image/png" }), { ...made.get(frame), original, at: `${x},${y}` });
}

/** The ground is the median colour; the thing is what differs most from it. */
function findThing({ data, width, height }) {
  const places = Array.from({ length: width * height }, (_, place) => place);
  const ground = [0, 1, 2].map(channel => Uint8Array.from(places, place => data[4 * place + channel]).sort()[places.length >> 1]);
  const apart = places.map(place => Math.hypot(...ground.map((tone, channel) => data[4 * place + channel] - tone)));
  const least = THING * apart.reduce((most, far) => Math.max(most, far)), thing = places.filter(place => apart[place] >= least);
  const mean = of => thing.reduce((sum, place) => sum + of(place), 0) / thing.length + 0.5;
  return { ground, centre: [mean(place => place % width), mean(place => Math.floor(place / width))] };
}
