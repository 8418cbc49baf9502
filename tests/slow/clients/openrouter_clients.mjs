// Use OpenRouter's SDK and its provider for Vercel's AI SDK. Arguments: the server's URL, a key, and a picture's path.
import assert from "node:assert/strict";
import fs from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { createOpenRouter } from "@openrouter/ai-sdk-provider";
import { OpenRouter } from "@openrouter/sdk";
import { experimental_generateVideo as generateVideo } from "ai";

const [server, apiKey, path] = process.argv.slice(2);
const baseURL = `${server}/v1/openrouter`;
const image = fs.readFileSync(path);
const prompt = "a red ball";

// The SDK's own function refuses loopback addresses. Like that one, this sends no key.
async function download({ url }) {
  const answer = await fetch(url);
  assert.equal(answer.status, 200);
  return { data: new Uint8Array(await answer.arrayBuffer()), mediaType: answer.headers.get("content-type") };
}

const model = createOpenRouter({ baseURL, apiKey }).videoModel("miniature", { pollIntervalMs: 100, generateAudio: true });
const common = { model, download, maxRetries: 0 };
const { video } = await generateVideo({ ...common, prompt, aspectRatio: "4:3", duration: 1, seed: 1 });
const providerOptions = { openrouter: { fps: 8, user: "ada" } };
await generateVideo({ ...common, prompt: { text: prompt, image }, resolution: "64x96", duration: 1, providerOptions });
await assert.rejects(generateVideo({ ...common, prompt, duration: 9999 }), /duration.*at most/);

const videos = new OpenRouter({ serverURL: baseURL, apiKey }).videoGeneration;
const imageUrl = { url: `data:image/png;base64,${image.toString("base64")}` };
const frameImages = ["first_frame", "last_frame"].map((frameType) => ({ type: "image_url", imageUrl, frameType }));
const request = { model: "miniature", prompt, aspectRatio: "1:1", resolution: "720p", duration: 2, frameImages };
let job = await videos.generate({ videoGenerationRequest: request });
while (["pending", "in_progress"].includes(job.status)) {
  await sleep(100);
  job = await videos.getGeneration({ jobId: job.id });
}
assert.equal(job.unsignedUrls.length, 1);
const file = await new Response(await videos.getVideoContent({ jobId: job.id })).arrayBuffer();
const refused = videos.generate({ videoGenerationRequest: { ...request, aspectRatio: "1:1", size: "64x128" } });
await assert.rejects(refused, (error) => error.statusCode === 400 && error.body.includes("aspect_ratio"));

console.log(JSON.stringify([video.uint8Array.length, file.byteLength]));
