// Use OpenAI's client as an application does. Arguments: the server's URL, and a picture's path.
import assert from "node:assert/strict";
import fs from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import OpenAI from "openai";

const [url, picture] = process.argv.slice(2);
const client = new OpenAI({ baseURL: `${url}/v1`, apiKey: "none", maxRetries: 0 });
const model = "Wan-AI/Wan2.2-T2V-A14B-Diffusers";
const small = { model, prompt: "a fox", size: "64x64", num_inference_steps: 2 };

async function completed(created) {
  let video = await created;
  while (["queued", "in_progress"].includes(video.status)) {
    await sleep(200);
    video = await client.videos.retrieve(video.id);
  }
  assert.equal(video.status, "completed");
  return video;
}

assert.equal((await client.models.retrieve(model)).id, "wan2.2-t2v");

const video = await completed(client.videos.create({ ...small, seconds: "4" }));
assert.deepEqual([video.size, video.seconds, video.progress], ["64x64", "4.0625", 100]);
const file = await client.videos.downloadContent(video.id, { variant: "video" });
assert.equal(Buffer.from(await file.arrayBuffer()).toString("ascii", 4, 8), "ftyp");

const input_reference = fs.createReadStream(picture);
const fromPicture = { ...small, model: "wan2.2-i2v", num_frames: 5, input_reference };
const animated = await completed(client.videos.create(fromPicture));
const remix = await completed(client.videos.remix(animated.id, { prompt: "a wolf" }));
assert.equal(remix.remixed_from_video_id, animated.id);

const pictures = await client.images.generate({ ...small, n: 2, quality: "high", user: "ada" });
const kinds = pictures.data.map((each) => Buffer.from(each.b64_json, "base64").toString("ascii", 1, 4));
assert.deepEqual(kinds, ["PNG", "PNG"]);

await assert.rejects(client.videos.create({ ...small, sede: 1 }), { status: 400, param: "sede" });

for await (const each of client.videos.list({ limit: 2 })) await client.videos.delete(each.id);
assert.deepEqual((await client.videos.list()).data, []);
