// All calls to the server. Keeps the API key, and tracks whether the server answers
import { PREFIX, forgetKept } from "./kept.js";

/** An error of the server: a message, the invalid field (`param`), a stable `code`, and the HTTP `status` (0: no answer). */
export class Problem extends Error {
  constructor(message, { status = 0, param = null, code = "unreachable" } = {}) {
    super(message);
    Object.assign(this, { status, param, code });
  }
}

const KEY = `aiprod.key${PREFIX}`;
const listeners = new Set();
let calls = new AbortController(); // ends the calls that were made with the present key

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
export const hasKey = () => sessionStorage.getItem(KEY) !== null;

export function subscribe(listener) {
  listeners.add(listener);
  return () => listeners.delete(listener);
}

function change(fields) {
  Object.assign(session, fields);
  for (const listener of [...listeners]) listener(fields);
}

/** Call the server. `quiet` calls, which the user did not start, do not reopen the key dialog after it was declined. */
export async function call(path, { quiet = false, signal, ...options } = {}) {
  if (quiet && session.locked) throw lockedOut();
  const key = sessionStorage.getItem(KEY);
  const signals = [calls.signal, signal].filter(Boolean);
  const response = await reach(path, { ...options, signal: AbortSignal.any(signals) }, key);
  if (response.status === 401) {
    if (key === null) await askForKey({ needed: true });
    else changeKey(null, { refused: true });
    throw lockedOut();
  }
  if (!response.ok) throw await problemOf(response);
  return response;
}

export const read = async (path, options) => (await call(path, options)).json();
export const send = (path, record) =>
  read(path, { method: "POST", body: JSON.stringify(record), headers: { "content-type": "application/json" } });

/** Fetch a video's file as a blob URL: `src` cannot send the API key. */
export async function media(id, variant, signal) {
  const blob = await (await call(`v1/videos/${id}/content?variant=${variant}`, { quiet: true, signal })).blob();
  return { url: URL.createObjectURL(blob), type: blob.type };
}

async function reach(path, options, key) {
  const headers = { ...options.headers, ...(key === null ? {} : { authorization: `Bearer ${key}` }) };
  try {
    return await fetch(new URL(path, document.baseURI), { ...options, headers });
  } catch (error) {
    if (options.signal.aborted) throw error;
    waitForServer();
    throw new Problem("The server does not answer. Nothing is lost: try again when it is back.");
  }
}

async function problemOf(response) {
  const about = { status: response.status, code: "http_error" };
  if (response.status >= 502) waitForServer();
  try {
    const { message, param, code } = (await response.json()).error;
    return new Problem(message, { ...about, param, code });
  } catch {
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
    if (session.online) change({ online: false, starting: "" });
    return false;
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
