// The page and its state: models, draft, videos, and the selected video. All other parts get their share of it as properties
import { Problem, pause, read, send, waitForServer } from "./api.js";
import { Batches } from "./batches.js";
import { Composer, emptyDraft, useDraft } from "./compose.js";
import { Banners, DeleteDialog, Header, Welcome } from "./frame.js";
import { Gallery } from "./gallery.js";
import { Job, frameOf, milestoneOf } from "./job.js";
import { useHash, useJobPlan, usePolling, useSession, useWatching } from "./hooks.js";
import { Making } from "./making.js";
import { PAGES } from "./pages.js";
import { SideBySide } from "./sidebyside.js";
import { isLive } from "./stream.js";
import { withFiles } from "./tasks.js";
import { MOST_LISTED, draftOf, remember, remixed, useVideos } from "./videos.js";
import { Button, NARROW, reducesMotion, html, render, useEffect, useMemo, useRef, useState } from "./view.js";

const BUSY_MS = 3000, IDLE_MS = 12_000; // between two polls of the graph and the list
const GRAPH_MS = 15_000; // for its answer: a request that hangs must not end the polling
const SHORT_ID = /^video_[0-9a-f]{1,31}$/;
const SILENT = new Set(["locked", "unreachable", "rate_limited", "overloaded"]); // shown elsewhere, or soon over

const focusPrompt = () => document.getElementById("field-prompt").focus();
const focusCard = id => (document.querySelector(`[data-id="${id}"] .open`) ?? document.getElementById("gallery-title")).focus();

/** `form.draft` is where the draft waits while the page is built anew. */
function Page({ families, form }) {
  const state = useSession(), videos = useVideos(), { hash, page, detail } = usePlace();
  const [draft, setDraft] = useState(() => form.draft ?? emptyDraft(families[0]));
  form.draft = draft;
  const made = useDraft(families, draft, videos.list.find(({ status }) => status === "completed")?.id);
  const [graph, setGraph] = useState(null), [notice, setNotice] = useState(null), [announcement, announce] = useState("");
  const viewer = useRef(null);
  const ids = hash ? hash.split(",") : videos.list.slice(0, 1).map(({ id }) => id); // several are shown side by side
  const shown = ids.map(id => videos.list.find(video => video.id === id)).filter(Boolean), [chosen] = shown;
  const watched = shown.find(isLive) ?? chosen;
  const isHeld = videos.list.some(({ queue_hold: hold }) => hold === "tenant_held");
  const plan = useJobPlan(chosen, families);
  const warn = problem => SILENT.has(problem.code) || setNotice(problem.message);
  const note = video => { videos.upsert(video); announce(milestoneOf(video)); };
  const lost = problem => { warn(problem); if (problem.status === 404) videos.drop(watched.id); };
  const preview = useWatching(watched?.id, isLive(watched), { onVideo: note, onProblem: lost });
  const acts = useActs({ videos, families, family: made.family, hash, viewer, setDraft, setNotice, announce, warn, note });

  const readGraph = () => read("v1/graph", { quiet: true, signal: AbortSignal.timeout(GRAPH_MS) }).then(setGraph);
  const renewGraph = () => readGraph().catch(() => {});
  usePolling(async () => {
    if (page?.pollMs) return renewGraph();
    const looks = [videos.refresh(isLive(watched) ? watched.id : undefined), readGraph()];
    const failed = (await Promise.allSettled(looks)).find(({ reason }) => reason instanceof Problem);
    if (failed) warn(failed.reason);
  }, page?.pollMs ?? (videos.list.some(isLive) ? BUSY_MS : IDLE_MS));

  useEffect(() => { // the address names videos that are not in the list's first page
    if (!hash || !videos.loaded) return;
    for (const id of ids.filter(id => !shown.some(video => video.id === id))) {
      const complete = whole => location.replace(location.hash.replace(id, whole.id));
      const found = SHORT_ID.test(id)
        ? read(`v1/timelines/${id}`).then(complete) // the route that takes the beginning of an id
        : read(`v1/videos/${encodeURIComponent(id)}`).then(videos.upsert);
      found.catch(problem => {
        if (problem.code === "locked") return;
        if (problem.status === 404) setNotice("The linked video is deleted, or belongs to another tenant.");
        else warn(problem);
        location.hash = "";
      });
    }
  }, [hash, videos.loaded]);

  const use = prompt => { setDraft(old => ({ ...old, prompt })); focusPrompt(); };
  return html`
    ${!page && html`
      <a class="skip" href="#viewer-title" onClick=${e => { e.preventDefault(); viewer.current.focus(); }}>Skip to the video</a>`}
    <${Header} state=${state} graph=${graph} isHeld=${isHeld} video=${hash} page=${page} />
    <${Banners} state=${state} notice=${notice} dismiss=${() => setNotice(null)} />
    ${page && html`<${page.View} graph=${graph} renewGraph=${renewGraph} detail=${detail} />`}
    <main hidden=${Boolean(page)}>
      <${Composer} families=${families} draft=${draft} setDraft=${setDraft} made=${made} graph=${graph} onMade=${acts.arrived} />
      <div class="results">
        <section class="viewer" aria-labelledby="viewer-title">
          <h2 id="viewer-title" class="away" tabindex="-1" ref=${viewer}>
            ${shown.length > 1 ? `${shown.length} videos side by side` : chosen ? `Video: ${chosen.prompt}` : "Video"}</h2>
          ${shown.length > 1
            ? html`<${SideBySide} videos=${shown} watched=${watched} preview=${preview} open=${acts.open} act=${acts.act} />`
            : chosen ? html`<${Job} key=${chosen.id} video=${chosen} preview=${preview} act=${acts.act} make=${acts.make} />`
            : html`<${Welcome} family=${made.family} use=${use} />`}
        </section>
        <${Batches} newest=${videos.list[0]?.id} warn=${warn} />
        <section class="gallery" aria-labelledby="gallery-title">
          <${Gallery} videos=${videos.list} isLoaded=${videos.loaded} hasMore=${videos.hasMore} chosen=${shown.map(({ id }) => id)}
            onMore=${acts.more} seek=${acts.seek} onOpen=${acts.open} act=${acts.act} />
        </section>
        <${Making} video=${chosen} plan=${plan} drafted=${made.plan} family=${graph?.families?.[made.family.id]} />
      </div>
    </main>
    <p class="away" role="status">${announcement}</p>
    ${acts.deleting && html`<${DeleteDialog} video=${acts.deleting} onClose=${acts.keep} onDelete=${acts.remove} />`}`;
}

/** What the address selects: a video, or another page, which hides the selected video until it is left. */
function usePlace() {
  const named = useHash(), video = useRef("");
  const [name, detail] = named.split("/");
  const page = PAGES.get(name);
  if (!page) video.current = named;
  useEffect(() => { if (page) for (const media of document.querySelectorAll("video, audio")) media.pause(); }, [page]);
  useEffect(() => forgetIdInAddress, []);
  return { hash: video.current, page, detail };
}

/** Leave only the name of the page in the address: another key has other videos. */
function forgetIdInAddress() {
  const [name] = location.hash.slice(1).split("/");
  history.replaceState(null, "", `#${PAGES.has(name) ? name : ""}`);
}

/** Actions on videos, and the question before one is deleted. */
function useActs({ videos, families, family, hash, viewer, setDraft, setNotice, announce, warn, note }) {
  const [deleting, setDeleting] = useState(null);
  const open = (video, { focus = true, beside = [] } = {}) => {
    location.hash = [video, ...beside].map(({ id }) => id).join(",");
    if (focus) viewer.current.focus({ preventScroll: true });
    const block = innerWidth < NARROW ? "start" : "nearest"; // a wide page shows it already, unless it was scrolled down
    viewer.current.scrollIntoView({ block, behavior: reducesMotion() ? "auto" : "smooth" });
  };
  const arrived = (made, from) => {
    const { seed } = from?.values ?? {}, own = place => (seed === undefined ? from : { ...from, values: { ...from.values, seed: seed + place } });
    if (from) made.forEach(({ id }, place) => remember(id, own(place))); // variations have seeds that follow each other
    setNotice(null);
    made.forEach(note);
    open(made[0], { focus: false, beside: made.slice(1) });
  };
  const make = async (path, record, source) => {
    try {
      arrived([await send(path, record)], path.endsWith("/remix") && remixed(source, record.prompt));
      return null;
    } catch (problem) {
      return problem;
    }
  };
  const finish = async video => {
    arrived([await send(`v1/videos/${video.id}/finish`, {})], remixed(video, video.prompt));
    viewer.current.focus({ preventScroll: true }); // the button is gone
  };
  const rerun = video => { setDraft(draftOf(video, families)); announce("The form has this video's settings."); focusPrompt(); };
  /** The frame at which the player stands begins the next video. */
  const frame = async () => {
    const file = await frameOf(document.querySelector(".screen :is(video, img)"));
    setDraft(old => withFiles(old, family, [file]));
    announce("The form has this frame.");
    focusPrompt();
  };
  const compare = video => open(videos.list.find(({ id }) => id === hash.split(",")[0]) ?? videos.list[0], { beside: [video] });
  const cancel = async video => { note(await send(`v1/videos/${video.id}/cancel`, {})); viewer.current.focus(); };
  const remove = async ({ id }) => {
    const place = videos.list.findIndex(video => video.id === id), next = videos.list[place + 1] ?? videos.list[place - 1];
    await read(`v1/videos/${id}`, { method: "DELETE" });
    videos.drop(id);
    if (hash.includes(id)) location.hash = "";
    announce("The video is deleted.");
    setTimeout(focusCard, 0, next?.id);
  };
  const more = async () => { const first = await videos.more(); setTimeout(focusCard, 0, first?.id); };
  const warned = action => async (...given) => { try { await action(...given); } catch (problem) { warn(problem); } };
  const acts = { rerun, compare, frame: warned(frame), cancel: warned(cancel), finish: warned(finish), remove: setDeleting };
  return {
    deleting, open, arrived, make,
    act: (name, video) => acts[name](video),
    keep: () => setDeleting(null),
    remove: () => { setDeleting(null); warned(remove)(deleting); },
    more: warned(more),
    seek: warned(() => videos.more(MOST_LISTED)),
  };
}

/** Shown until the models are loaded. */
function App({ form }) {
  const state = useSession(), [families, setFamilies] = useState(null), [problem, setProblem] = useState(null);
  const [tries, setTries] = useState(0);
  const load = () => setTries(tries + 1);
  useEffect(() => {
    setProblem(null);
    read("v1/models").then(({ data }) => setFamilies(data), async met => {
      setProblem(met);
      await pause(IDLE_MS);
      if (met.code !== "locked") load();
    });
  }, [tries]);
  if (families?.length) return html`<${Page} families=${families} form=${form} />`;
  const refused = () => html`<p role="alert">${problem.message}</p><${Button} onClick=${load}>Try again<//>`;
  return html`
    <${Header} state=${state} />
    <${Banners} state=${state} />
    <main class="boot">${problem ? refused() : html`<p>Loading the playground…</p>`}</main>`;
}

/** Build everything anew for each API key. Only the form outlasts a key that the server refuses, as when it expires. */
function Root() {
  const { keyChanges, signOuts } = useSession();
  const form = useMemo(() => ({}), [signOuts]);
  return html`<${App} key=${keyChanges} form=${form} />`;
}

waitForServer();
document.getElementById("app").replaceChildren();
render(html`<${Root} />`, document.getElementById("app"));
