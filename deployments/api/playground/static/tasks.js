// What people come for, the pipelines that do it, and what a dropped file chooses. Does not touch the page
import { mediumOf } from "./pictures.js";
import { controlsOf } from "./schema.js";

const FAST = "distilled";
// One-stage is of models that cannot refine, native of those with a pipeline of their own, remote of those on other servers.
const FROM_TEXT = ["ti2vid_two_stages", FAST, "ti2vid_one_stage", "native", "remote"];
/** `ways`: its pipelines, the best first. `needs`: a field that the task cannot do without. `hides`: fields that other tasks are for. */
export const TASKS = {
  text: { label: "Text", ways: FROM_TEXT, hides: ["input_reference", "last_frame"] },
  image: { label: "Image", ways: FROM_TEXT, needs: "input_reference" },
  keyframes: { label: "Keyframes", ways: ["keyframe_interpolation"], hides: ["input_reference"] },
  follow: { label: "Follow a video", ways: ["ic_lora"], needs: "reference_video", hides: ["tracks"] },
  draw: { label: "Draw a path", ways: ["ic_lora"], needs: "tracks", hides: ["reference_video", "reference_shows", "control"] },
  retake: { label: "Retake", ways: ["retake"] },
  sound: { label: "Audio", ways: ["text_to_audio"] },
  motion: { label: "Optical flow", ways: ["optical_flow"] },
  hear: { label: "From audio", ways: ["audio_to_video"] },
};

/** The family's pipelines for a task: they take what it needs, and can do without what it hides. */
function waysOf(task, family) {
  const { ways, needs, hides = [] } = TASKS[task];
  if (task === "follow" && !controlsOf(family).length) return [];
  return ways.filter(name => {
    const { properties, required = [] } = family.pipelines[name]?.fields ?? {};
    return properties && (!needs || needs in properties) && !hides.some(field => required.includes(field));
  });
}

export const tasksOf = family => Object.keys(TASKS).filter(task => waysOf(task, family).length);

/** The draft's task: the one that was chosen, as long as its pipeline is one of that task's. */
export function taskOf({ task = "text", pipeline }, family) {
  const doing = tasksOf(family).filter(name => TASKS[name].ways.includes(pipeline));
  return doing.includes(task) ? task : doing[0] ?? "text";
}

export const speedOf = ({ pipeline }) => (pipeline === FAST ? "fast" : "best");
/** Whether there is a better way than the fast one. */
export const hasSpeeds = (task, family) => waysOf(task, family).slice(1).includes(FAST);

export function withTask(draft, family, task, speed = speedOf(draft)) {
  const ways = waysOf(task, family);
  return { ...draft, task, pipeline: speed === "fast" && ways.includes(FAST) ? FAST : ways[0] };
}

/** The draft with files that were dropped or pasted, and the task that they are for; the same draft if there is none. */
export function withFiles(draft, family, files) {
  const of = type => files.filter(file => mediumOf(file) === type), has = task => tasksOf(family).includes(task);
  const pictures = of("image"), [clip] = of("video"), [sound] = of("audio"), task = taskOf(draft, family);
  const give = (chosen, values) => ({ ...withTask(draft, family, chosen), values: { ...draft.values, ...values } });
  const clipTask = [["retake", "motion"].includes(task) && task, "follow", "retake"].find(name => name && has(name));
  if (clip && clipTask) return give(clipTask, { reference_video: clip });
  if (sound && has("hear")) return give("hear", { sound });
  if (has("keyframes") && (pictures.length > 1 || (pictures.length && task === "keyframes"))) {
    return give("keyframes", { keyframes: [...(draft.values.keyframes ?? []), ...pictures.map(image_url => ({ image_url }))] });
  }
  return pictures.length ? give(has("image") && task !== "draw" ? "image" : task, { input_reference: pictures[0] }) : draft;
}
