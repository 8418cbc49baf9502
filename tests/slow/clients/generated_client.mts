// Use the types that openapi-typescript has generated. Argument: the server's URL.
import createClient from "openapi-fetch";
import type { paths } from "./schema.js";

declare const process: { argv: string[] };

const client = createClient<paths>({ baseUrl: process.argv[2] });
const body = { prompt: "a fox", size: "64x64", num_frames: 5, num_inference_steps: 2 };

const models = (await client.GET("/v1/models")).data!;
const plan = (await client.POST("/v1/plans", { body })).data!;
const created = (await client.POST("/v1/videos", { body })).data!;
const params = { path: { video_id: created.id }, query: { wait: 300 } };
const video = (await client.GET("/v1/videos/{video_id}", { params })).data!;
const graph = (await client.GET("/v1/graph")).data!;
const readiness = (await client.GET("/readyz")).data!;

const seen: Record<string, string | number> = {
  model: models.data[0].id,
  frames: models.data[0].limits.max_frames,
  stage: plan.steps[0].stage,
  video: video.status,
  queued: graph.jobs.queued,
  server: readiness.status,
};
console.log(JSON.stringify(seen));
