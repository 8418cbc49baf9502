// Hooks for state that changes by itself: the session, the address, the server's answers, and a running video
import { pause, persist, read, session, subscribe } from "./api.js";
import { keep, recall } from "./kept.js";
import { watch } from "./stream.js";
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

/** Poll a route, unless `path` is missing. Returns its latest `value`, the `problem` of the last try, and a function to `renew` them.
 *
 * It asks at once when `path` or `version` changes. The `pace`, in milliseconds, may be a function of the value. */
export function usePolled(path, pace, version) {
  const [result, setResult] = useState({}), asked = useRef(0), { value, problem } = result.path === path ? result : {};
  const renew = async () => {
    const number = ++asked.current;
    if (!path) return;
    const found = await read(path, { isPoll: true }).then(value => ({ value }), problem => ({ problem }));
    if (number === asked.current) setResult(old => ({ path, value: old.path === path ? old.value : undefined, ...found }));
  };
  useEffect(() => { if (asked.current) renew(); }, [path, version]);
  usePolling(renew, typeof pace === "function" ? pace(value) : pace);
  return { value, problem, renew };
}

/** The `value` of the async `make(signal)` for these `inputs`, or its `error`. After a transient error it is tried again. */
export function useResult(make, inputs) {
  const [result, setResult] = useState({});
  useEffect(() => {
    const stop = new AbortController();
    persist(make, found => setResult({ ...found, inputs }), stop.signal);
    return () => { stop.abort(); setResult({}); };
  }, inputs);
  return result.inputs?.every((input, place) => input === inputs[place]) ? result : {};
}

/** Watch a video until it ends. Returns its latest preview. */
export function useWatching(id, live, { onVideo, onProblem }) {
  const [preview, setPreview] = useState(null);
  useEffect(() => setPreview(null), [id]);
  useEffect(() => (id && live ? watch(id, { onVideo, onPreview: setPreview, onProblem }) : undefined), [id, live]);
  return preview;
}
