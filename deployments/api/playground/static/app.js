// The page and its state: models, draft, videos, and the selected video. All other parts get their share of it as properties
import { create, read, send, waitForServer, wantKey } from "./api.js";
import { Batches, useBatches } from "./batches.js";
import { Composer, useDraft, useKeptDraft } from "./compose.js";
import { Banners, DeleteDialog, Header, Welcome } from "./frame.js";
import { Gallery } from "./gallery.js";
import { Job, frameOf, milestoneOf } from "./job.js";
import { useHash, usePolled, usePolling, useResult, useSession, useWatching } from "./hooks.js";
import { Making } from "./making.js";
import { PAGES } from "./pages.js";
import { draftOf } from "./reuse.js";
import { SideBySide } from "./sidebyside.js";
import { isLive } from "./stream.js";
import { withFiles } from "./tasks.js";
import { WHOLE_ID, useVideos } from "./videos.js";
import { Button, NARROW, reducesMotion, html, render, useEffect, useMemo, useRef, useState } from "./view.js";

const BUSY_MS = 3000, IDLE_MS = 12_000; // between two polls of the graph, and of each hundred videos
const MODELS_MS = 30_000; // LoRAs are trained while the server runs, and it may come back with other models
const SHORT_ID = /^video_[0-9a-f]{1,31}$/;
const GONE = "The linked video is deleted, or belongs to another tenant.";

const focusPrompt = () => document.getElementById("field-prompt").focus();
const focusCard = id => (document.querySelector(`[data-id="${id}"] .open`) ?? document.getElementById("gallery-title")).focus();

/** `form.draft` is where the draft waits while the page is built anew. `problem`: why the `families` may be out of date. */
function Page({ families, problem, form }) {
  const state = useSession(), { hash, page, detail } = usePlace();
  const named = hash ? hash.split(",") : [], videos = useVideos(named); // several are shown side by side
  const [draft, setDraft] = useKeptDraft(families, form);
  const made = useDraft(families, draft, videos.list.find(({ status }) => status === "completed")?.id);
  const [notice, setNotice] = useState(draft.hasLostFiles && "The form is as you left it, but its files have to be chosen again.");
  const [announcement, announce] = useState("");
  const viewer = useRef(null);
  const shown = hash ? named.map(id => videos.list.find(video => video.id === id)).filter(Boolean) : videos.list.slice(0, 1), [chosen] = shown;
  const watched = shown.find(isLive) ?? chosen;
  const readRequest = signal => chosen && read(`v1/videos/${chosen.id}/request`, { quiet: true, signal });
  const stored = useResult(readRequest, [chosen?.id, chosen?.status === "completed"]);
  const note = video => { videos.note(video); announce(milestoneOf(video)); };
  const preview = useWatching(watched?.id, isLive(watched), { onVideo: note, onProblem: videos.refresh });
  const acts = useActs({ videos, families, family: made.family, chosen, viewer, setDraft, setNotice, announce, note });

  const pace = videos.list.some(isLive) ? BUSY_MS : IDLE_MS;
  const graphs = usePolled("v1/graph", page?.pollMs ?? pace), graph = graphs.value;
  const batches = useBatches(videos.list[0]?.id);
  usePolling(() => page?.pollMs || videos.refresh(), page?.pollMs ?? pace * videos.pages);
  useNamed(page ? [] : named.filter(id => id !== acts.deleting?.id), videos, setNotice);
  // Without an id in the address the newest video is shown. One that arrives must not take the place of that which is being used.
  const pin = () => chosen && !location.hash.slice(1) && location.replace(`#${chosen.id}`);

  const use = prompt => { setDraft(old => ({ ...old, prompt })); focusPrompt(); };
  return html`
    ${!page && html`
      <a class="skip" href="#viewer-title" onClick=${e => { e.preventDefault(); viewer.current.focus(); }}>Skip to the video</a>`}
    <${Header} state=${state} graph=${graphs.problem ? undefined : graph} video=${hash} page=${page} />
    <${Banners} state=${state} problem=${!page?.pollMs && (videos.problem ?? graphs.problem ?? batches.problem ?? problem)}
      notice=${notice} dismiss=${() => setNotice(null)} />
    ${page && html`<${page.View} graph=${graph} problem=${graphs.problem} renewGraph=${graphs.renew} detail=${detail} />`}
    <main hidden=${Boolean(page)}>
      <${Composer} families=${families} draft=${draft} setDraft=${setDraft} made=${made} graph=${graph} onMade=${acts.arrived} />
      <div class="results">
        <section class="viewer" aria-labelledby="viewer-title" onPointerDown=${pin} onFocusIn=${pin}>
          <h2 id="viewer-title" class="away" tabindex="-1" ref=${viewer}>
            ${shown.length > 1 ? `${shown.length} videos side by side` : chosen ? `Video: ${chosen.prompt}` : "Video"}</h2>
          ${shown.length > 1
            ? html`<${SideBySide} videos=${shown} watched=${watched} preview=${preview} open=${acts.open} act=${acts.act} />`
            : chosen ? html`
              <${Job} key=${chosen.id} video=${chosen} stored=${stored} reused=${acts.reused?.id === chosen.id ? acts.reused : undefined}
                preview=${preview} act=${acts.act} make=${acts.make} />`
            : html`<${Welcome} family=${made.family} use=${use} />`}
        </section>
        <${Batches} ...${batches} />
        <section class="gallery" aria-labelledby="gallery-title">
          <${Gallery} videos=${videos.list} isLoaded=${videos.isLoaded} hasMore=${videos.hasMore} chosen=${shown.map(({ id }) => id)}
            more=${acts.more} endSearch=${videos.endSearch} onOpen=${acts.open} act=${acts.act} />
        </section>
        <${Making} video=${chosen} plan=${stored.value?.steps && !chosen.finished_from_video_id && stored.value} drafted=${made.plan}
          family=${graph?.families?.[chosen?.model ?? made.family.id]} />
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

/** Have the list read the videos that the address names, complete a short id there, and take out those that do not exist. */
function useNamed(named, videos, setNotice) {
  const replace = (id, ...whole) => location.replace(`#${named.flatMap(each => (each === id ? whole : each)).join(",")}`);
  const absent = named.filter(id => !videos.list.some(video => video.id === id));
  useEffect(() => { if (absent.length && videos.isLoaded) videos.refresh(); }, [absent.join(), videos.isLoaded]);
  const short = absent.find(id => SHORT_ID.test(id));
  const { value: found, error } = useResult(signal => short && read(`v1/timelines/${short}`, { signal }), [short]); // it takes a beginning
  const gone = absent.find(id => videos.gone.includes(id) || !(WHOLE_ID.test(id) || SHORT_ID.test(id)));
  const wrong = gone ?? (error && !error.isTransient && error.code !== "locked" ? short : undefined);
  useEffect(() => { if (found) replace(short, found.id); }, [found]);
  useEffect(() => {
    if (wrong === undefined) return;
    setNotice(gone !== undefined || error.isGone ? GONE : error.message);
    replace(wrong);
  }, [wrong]);
}

/** Leave only the name of the page in the address: another key has other videos. */
function forgetIdInAddress() {
  const [name] = location.hash.slice(1).split("/");
  history.replaceState(null, "", `#${PAGES.has(name) ? name : ""}`);
}

/** Actions on videos, and the question before one is deleted. An action throws its error, which its button shows. */
function useActs({ videos, families, family, chosen, viewer, setDraft, setNotice, announce, note }) {
  const [doomed, setDoomed] = useState(null), [reused, setReused] = useState(null);
  const open = (video, { focus = true, beside = [], form = null } = {}) => {
    location.hash = [video, ...beside].map(({ id }) => id).join(",");
    setReused(form && { ...form, id: video.id });
    if (focus) viewer.current.focus({ preventScroll: true });
    const block = innerWidth < NARROW ? "start" : "nearest"; // a wide page shows it already, unless it was scrolled down
    viewer.current.scrollIntoView({ block, behavior: reducesMotion() ? "auto" : "smooth" });
  };
  const arrived = made => {
    setNotice(null);
    made.forEach(note);
    open(made[0], { focus: false, beside: made.slice(1) });
  };
  const make = async (path, record) => arrived([await create(path, record)]);
  const finish = async video => {
    await make(`v1/videos/${video.id}/finish`, {});
    viewer.current.focus({ preventScroll: true }); // the button is gone
  };
  /** An extension, or a remix of one, is made again by the form below the video that it goes on from. */
  const reopen = async (video, { video: source, ...fields }) => {
    if (source) {
      videos.note(await read(`v1/videos/${source.id}`).catch(problem => {
        throw problem.isGone ? new Error("The video that this one extends is deleted. Remix this one, or extend it further.") : problem;
      }));
    }
    open(source ?? video, { focus: false, form: { kind: source ? "extend" : "remix", ...fields } });
  };
  const fill = (draft, lack) => {
    setDraft(draft);
    setNotice(lack);
    announce(lack ? "" : "The form has this video's settings.");
    focusPrompt();
  };
  const rerun = async video => {
    const own = families.find(({ id }) => id === video.model);
    if (video.pipeline === "film") return void (location.hash = "storyboard");
    if (!own || !(video.pipeline in own.pipelines)) {
      return fill(old => ({ ...old, prompt: video.prompt }), `The form has only this video's prompt: ${video.model}/${video.pipeline} is not served now.`);
    }
    const request = await read(`v1/videos/${video.id}/request`);
    if (request.path !== "/v1/videos") return reopen(video, request.fields);
    const { draft, lacking } = await draftOf(request, own);
    return fill(draft, lacking.length > 0 && `The form has this video's settings, except for: ${lacking.join(", ")}.`);
  };
  /** The frame at which the player stands begins the next video. */
  const frame = async () => {
    const file = await frameOf(document.querySelector(".screen :is(video, img)"));
    setDraft(old => withFiles(old, family, [file]));
    announce("The form has this frame.");
    focusPrompt();
  };
  const compare = video => open(chosen ?? videos.list[0], { beside: [video] });
  const cancel = async ({ id }) => {
    const video = await send(`v1/videos/${id}/cancel`, {}).catch(problem => {
      if (problem.status !== 409) throw problem;
      return read(`v1/videos/${id}`); // it has ended meanwhile, and is shown so
    });
    note(video);
    viewer.current.focus();
  };
  const remove = async () => {
    const { id } = doomed, place = videos.list.findIndex(video => video.id === id), next = videos.list[place + 1] ?? videos.list[place - 1];
    await read(`v1/videos/${id}`, { method: "DELETE" }).catch(problem => { if (!problem.isGone) throw problem; });
    if (location.hash.includes(id)) location.hash = location.hash.slice(1).split(",").filter(other => other !== id).join(",");
    videos.drop(id);
    announce("The video is deleted.");
    setTimeout(focusCard, 0, next?.id);
  };
  const more = async options => {
    const first = await videos.more(options);
    if (!options?.isSearch) setTimeout(focusCard, 0, first?.id);
  };
  const acts = { rerun, compare, frame, cancel, finish, remove: setDoomed };
  return {
    reused, open, arrived, make, remove, more,
    deleting: doomed && (videos.list.find(({ id }) => id === doomed.id) ?? doomed),
    act: (name, video) => acts[name](video),
    keep: () => setDoomed(null),
  };
}

/** Shown until the models are loaded. */
function App({ form }) {
  const state = useSession(), { value: models, problem, renew } = usePolled("v1/models", MODELS_MS);
  const families = useMemo(() => models?.data, [JSON.stringify(models?.data)]); // equal ones must not renew the form
  if (families?.length) return html`<${Page} families=${families} problem=${problem} form=${form} />`;
  const message = problem?.message ?? (families && "The server has no model that it can serve. Its log says why.");
  const refused = () => html`<p role="alert">${message}</p><${Button} onClick=${state.locked ? wantKey : renew}>Try again<//>`;
  return html`
    <${Header} state=${state} />
    <${Banners} state=${state} />
    <main class="boot">${message ? refused() : html`<p>Loading the playground…</p>`}</main>`;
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
