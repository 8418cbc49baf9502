// All calls to the server. Keeps the API key, and tracks whether the server answers
import { PREFIX, forgetKept } from "./kept.js";

/** An error of the server: a message, the invalid field (`param`), a stable `code`, and the HTTP `status` (0: no answer). */
export class Problem extends Error {
  constructor(message, { status = 0, param = null, code = "unreachable", subcode, suggestion } = {}) {
    super(message);
    Object.assign(this, { status, param, code, subcode, suggestion });
  }

  /** Whether another try may succeed. An answer without a reason is a proxy's, as while the server starts. */
  get isTransient() {
    return [0, 408, 429].includes(this.status) || this.status >= 500 || (this.status === 404 && !this.isGone);
  }

  /** Whether the server itself says that there is no such thing. */
  get isGone() {
    return this.status === 404 && this.code !== NO_REASON;
  }
}

const NO_REASON = "http_error";
const SLOW_MS = 3000; // after which a call makes the page ask whether the server is there
const POLL_MS = 30_000; // for a poll's answer: one that hangs must not end the polling
const KEY = `aiprod.key${PREFIX}`;
const listeners = new Set();
let calls = new AbortController(); // ends the calls that were made with the present key
let reads = new AbortController(); // ends the reads that still wait when the server is found to be away

export const session = {
  online: true, // the server answers
  starting: "", // the applications that are not ready
  asking: null, // the open key dialog
  locked: false, // the dialog was declined, although the server wants a key
  refused: false, // the server has refused the last key
  keyChanges: 0, // the page is built anew at each
  signOuts: 0, // the changes by which the user gave up a key
};

const lockedOut = () => new Problem("The server wants an API key. Enter one to go on.", { status: 401, code: "locked" });
const unreachable = () => new Problem("The server does not answer. Nothing is lost: try again when it is back.");
export const hasKey = () => sessionStorage.getItem(KEY) !== null;

export function subscribe(listener) {
  listeners.add(listener);
  return () => listeners.delete(listener);
}

function change(fields) {
  Object.assign(session, fields);
  for (const listener of [...listeners]) listener(fields);
}

/** Call the server. `quiet` calls, which the user did not start, do not reopen the key dialog after it was declined.
 *
 * A call that `isPoll` is quiet, and does not wait for ever. */
export async function call(path, { isPoll = false, quiet = isPoll, signal, ...options } = {}) {
  if (quiet && session.locked) throw lockedOut();
  const key = sessionStorage.getItem(KEY);
  const signals = [calls.signal, signal, isPoll && AbortSignal.timeout(POLL_MS)].filter(Boolean);
  const response = await reach(path, { ...options, signal: AbortSignal.any(signals) }, key);
  if (response.status === 401) {
    if (key === null) await askForKey({ needed: true });
    else changeKey(null, { refused: true });
    throw lockedOut();
  }
  if (!response.ok) throw await problemOf(response);
  return response;
}

/** Seeds can be larger than a browser's numbers hold exactly. Such a one stays a text. */
const exactly = (name, value, { source } = {}) => (name === "seed" && value > Number.MAX_SAFE_INTEGER ? source ?? value : value);
export const parse = text => JSON.parse(text, exactly);

export const read = async (path, options) => parse(await (await call(path, options)).text().catch(fail));
export const readBlob = async (path, options) => (await call(path, options)).blob().catch(fail);
export const send = (path, record, headers) =>
  read(path, { method: "POST", body: JSON.stringify(record), headers: { "content-type": "application/json", ...headers } });

export const randomKey = () => Array.from(crypto.getRandomValues(new Uint8Array(16)), byte => byte.toString(16).padStart(2, "0")).join("");
const unanswered = new Map(); // a request as text -> its idempotency key

/** Create a job by a JSON body. A second try after a lost answer makes no second video. */
export async function create(path, record) {
  const asked = JSON.stringify([path, record]);
  if (!unanswered.has(asked)) unanswered.set(asked, randomKey());
  const video = await send(path, record, { "idempotency-key": unanswered.get(asked) });
  unanswered.delete(asked);
  return video;
}

/** Fetch a video's file as a blob URL: `src` cannot send the API key. */
export async function media(id, variant, signal) {
  const blob = await readBlob(`v1/videos/${id}/content?variant=${variant}`, { quiet: true, signal });
  return { url: URL.createObjectURL(blob), type: blob.type };
}

/** Throw what a broken or silent connection means. What the page has aborted itself stays as it is. */
function fail(error) {
  if (error instanceof Problem || error.name === "AbortError") throw error;
  waitForServer();
  throw unreachable();
}

async function reach(path, { signal, ...options }, key) {
  const headers = { ...options.headers, ...(key === null ? {} : { authorization: `Bearer ${key}` }) };
  // A write goes on, since it may be an upload that fills the line. So does a download that has begun.
  const waiting = new AbortController(), away = reads.signal, giveUp = () => waiting.abort(away.reason);
  if (!options.method) away.addEventListener("abort", giveUp);
  const timer = setTimeout(waitForServer, SLOW_MS);
  try {
    return await fetch(new URL(path, document.baseURI), { ...options, headers, signal: AbortSignal.any([signal, waiting.signal]) }).catch(fail);
  } finally {
    clearTimeout(timer);
    away.removeEventListener("abort", giveUp);
  }
}

async function problemOf(response) {
  const about = { status: response.status, code: NO_REASON };
  if (response.status >= 502) waitForServer();
  try {
    const { error: { message, param, code }, subcode, suggestion } = await response.json();
    return new Problem(message, { ...about, param, code, subcode, suggestion });
  } catch {
    if (response.status === 404) waitForServer();
    return new Problem(`The server answered ${response.status} ${response.statusText} and gave no reason.`, about);
  }
}

// --- the key
/** Open the key dialog, and wait until it is closed. */
function askForKey({ needed }) {
  if (!session.asking) change({ asking: Promise.withResolvers() });
  session.asking.needed ||= needed;
  return session.asking.promise;
}

export const wantKey = () => askForKey({ needed: session.locked });

export function declineKey() {
  session.asking.resolve();
  change({ asking: null, refused: false, locked: session.asking.needed });
}

export function giveKey(key) {
  if (key === sessionStorage.getItem(KEY)) declineKey();
  else changeKey(key);
}

export const forgetKey = () => changeKey(null);

/** Take another key or none, and drop all that came by the previous one: calls under way, kept values, and the page's state. */
function changeKey(key, { refused = false } = {}) {
  const signOuts = session.signOuts + (hasKey() && !refused ? 1 : 0);
  calls.abort(lockedOut());
  calls = new AbortController();
  forgetKept();
  if (key === null) sessionStorage.removeItem(KEY);
  else sessionStorage.setItem(KEY, key);
  session.asking?.resolve();
  change({ asking: null, locked: false, refused, keyChanges: session.keyChanges + 1, signOuts });
}

// --- whether the server is there
let waiting = false;

/** Poll until the server is ready, and notify all listeners. */
export async function waitForServer() {
  if (waiting) return;
  waiting = true;
  for (let tries = 0; !(await lookForServer()); tries++) await pause(Math.min(1000 * 1.5 ** tries, 8000));
  waiting = false;
}

async function lookForServer() {
  try {
    const response = await fetch(new URL("readyz", document.baseURI), { signal: AbortSignal.timeout(10_000) });
    if ([502, 504].includes(response.status)) throw new Problem("Only the proxy answers.");
    const { applications = {} } = await response.json().catch(() => ({}));
    const missing = Object.entries(applications).filter(([, state]) => state !== "RUNNING").map(([name, state]) => `${name} is ${state.toLowerCase()}`);
    const starting = response.ok ? "" : missing.join(", ") || "its parts are not there yet";
    if (!session.online || session.starting !== starting) change({ online: true, starting });
    return response.ok;
  } catch {
    reads.abort(unreachable());
    reads = new AbortController();
    if (session.online) change({ online: false, starting: "" });
    return false;
  }
}

/** Report the `value` or the `error` of the async `make(signal)`, and try again after each transient error. */
export async function persist(make, report, signal) {
  for (let failures = 0; !signal.aborted; failures++) {
    const result = await (async () => make(signal))().then(value => ({ value }), error => ({ error }));
    if (signal.aborted) return;
    report(result);
    if (!result.error?.isTransient) return;
    await pause(Math.min(1000 * 2 ** failures, 30_000), signal);
  }
}

/** Wait for a time, or until the server is back or the key has changed. */
export function pause(milliseconds, signal) {
  return new Promise(resolve => {
    const end = () => { clearTimeout(timer); leave(); signal?.removeEventListener("abort", end); resolve(); };
    const timer = setTimeout(end, milliseconds);
    const leave = subscribe(fields => (fields.online || fields.keyChanges) && end());
    signal?.addEventListener("abort", end);
  });
}
