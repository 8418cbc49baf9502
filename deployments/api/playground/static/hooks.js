// Hooks for state that changes by itself: the session, the address, polling, and a running video
import { pause, read, session, subscribe } from "./api.js";
import { keep, recall } from "./kept.js";
import { bodyOf, fieldsOf, requestOf } from "./schema.js";
import { watch } from "./stream.js";
import { TASKS, taskOf } from "./tasks.js";
import { draftOf, isDerived } from "./videos.js";
import { useEffect, useLayoutEffect, useRef, useState } from "./view.js";

export function useSession() {
  const [, again] = useState(0);
  useLayoutEffect(() => subscribe(() => again(n => n + 1)), []);
  return session;
}

/** State that is still there after a visit to another page, and after a reload. */
export function useKept(name, initial) {
  const [value, setValue] = useState(recall(name) ?? initial);
  return [value, next => { keep(name, next); setValue(next); }];
}

/** The fragment of the page's address. */
export function useHash() {
  const [hash, setHash] = useState(location.hash.slice(1));
  useEffect(() => {
    const follow = () => setHash(location.hash.slice(1));
    follow(); // it may have changed since the page was drawn
    addEventListener("hashchange", follow);
    return () => removeEventListener("hashchange", follow);
  }, []);
  return hash;
}

/** Call `look` repeatedly while the page is visible. */
export function usePolling(look, milliseconds) {
  const latest = useRef(look);
  latest.current = look;
  useEffect(() => {
    const stop = new AbortController();
    const wake = () => document.hidden || latest.current();
    document.addEventListener("visibilitychange", wake);
    (async () => {
      while (!stop.signal.aborted) {
        if (!document.hidden) await latest.current();
        await pause(milliseconds, stop.signal);
      }
    })();
    return () => { document.removeEventListener("visibilitychange", wake); stop.abort(); };
  }, [milliseconds]);
}

/** Watch a video until it ends. Returns its latest preview. */
export function useWatching(id, live, { onVideo, onProblem }) {
  const [preview, setPreview] = useState(null);
  useEffect(() => setPreview(null), [id]);
  useEffect(() => (id && live ? watch(id, { onVideo, onPreview: setPreview, onProblem }) : undefined), [id, live]);
  return preview;
}

/** The plan of a video, requested once; nothing if not all of its settings are known. */
export function useJobPlan(video, families) {
  const [plans, setPlans] = useState({});
  useEffect(() => {
    if (!video || video.id in plans || isDerived(video) || video.finished_from_video_id) return; // that costs less than its plan
    const draft = draftOf(video, families), { model, pipeline, prompt, values } = draft;
    const family = families.find(({ id }) => id === model), fields = fieldsOf(family, pipeline, TASKS[taskOf(draft, family)], values);
    const body = bodyOf(fields, values, { model: `${model}/${pipeline}`, prompt, ...(video.draft && { draft: true }) });
    const note = plan => setPlans(old => ({ ...old, [video.id]: plan }));
    read("v1/plans", { method: "POST", quiet: true, ...requestOf(body) }).then(note, () => note(undefined));
  }, [video?.id]);
  return plans[video?.id];
}
