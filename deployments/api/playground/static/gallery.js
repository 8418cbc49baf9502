// The strip of earlier videos: cards that open and play them, their buttons, and a search by words, id or favourites
import { ActButton, Alert, Button, Icon, IconButton, reducesMotion, count, html, useAct, useEffect, useState } from "./view.js";
import { isLive, isSound } from "./stream.js";
import { stateOf, useMedia } from "./job.js";

const ACTIONS = { compare: ["beside", "Compare"], rerun: ["again", "Reuse settings"], remove: ["trash", "Delete"] };
const FAVOURITES = "aiprod.favourites";
const ENOUGH = 24; // videos found by words, after which older ones are searched only when asked for

const readFavourites = () => JSON.parse(localStorage.getItem(FAVOURITES) ?? "[]");
const ID_BEGINNING = /^(?:video_|(?=[0-9a-f]{6}))([0-9a-f]*)$/; // fewer digits alone are more likely a word
const hasId = (id, words) => id.startsWith(`video_${ID_BEGINNING.exec(words.trim())?.[1]}`);
const hasWords = (prompt, words) => words.toLowerCase().split(/\s+/).every(word => prompt.toLowerCase().includes(word));

/** `chosen`: the ids of the videos that are shown. `act(name, video)` runs the action of a card's button. `more` loads older videos. */
export function Gallery({ videos, isLoaded, chosen, hasMore, onOpen, more, endSearch, act }) {
  const [words, search] = useState(""), [favourites, setFavourites] = useState(readFavourites), [isPicky, pick] = useState(false);
  const matches = ({ id, prompt }) => hasWords(prompt, words) || hasId(id, words);
  const found = videos.filter(video => matches(video) && (!isPicky || favourites.includes(video.id)));
  const isSeeking = hasMore && found.length < Math.min(videos.length, isPicky ? favourites.length : ENOUGH);
  const older = useAct(more), isSearching = Boolean(words.trim()) || isPicky;
  useEffect(() => { if (isSeeking && !older.problem) older.run({ isSearch: true }); }, [isSeeking, older.busy, videos.length]);
  useEffect(() => { if (!isSearching) endSearch(); }, [isSearching]);
  const favour = ({ id }) => {
    const old = readFavourites(), now = old.includes(id) ? old.filter(other => other !== id) : [...old, id];
    localStorage.setItem(FAVOURITES, JSON.stringify(now));
    setFavourites(now);
  };
  const status = () => {
    if (!videos.length) return isLoaded ? "Nothing yet. What you make appears here." : "Loading…";
    if (found.length) return found.length < videos.length && `${count(found.length, "video")} found`;
    if (isSeeking) return older.problem ? "Older videos are not searched yet." : "Searching…";
    return isPicky && !favourites.length ? "No favourites yet. The star below a video makes it one, in this browser." : "None found.";
  };
  return html`
    <div class="label">
      <h2 id="gallery-title" tabindex="-1">Earlier videos</h2>
      ${videos.length > 0 && html`
        <input type="search" aria-label="Search earlier videos" placeholder="Prompt or id" value=${words}
          onInput=${e => search(e.target.value)} />
        <${Button} icon="star" class="quiet" aria-pressed=${String(isPicky)} onClick=${() => pick(!isPicky)}>Favourites<//>`}
    </div>
    <p class=${found.length ? "away" : "hint"} role="status">${status()}</p>
    <ul class="cards">
      ${found.map(video => html`
        <${Card} key=${video.id} video=${video} chosen=${chosen.includes(video.id)} onOpen=${onOpen} act=${act}
          isFavourite=${favourites.includes(video.id)} favour=${favour} />`)}
      ${hasMore && html`<li class="more"><${Button} class="quiet" onClick=${() => older.run()}>Show older videos<//></li>`}
    </ul>
    <${Alert} problem=${older.problem} />
    <${Expiry} video=${videos.find(({ status, draft }) => status === "completed" && !draft)} />`;
}

/** How long the server keeps videos, told by the newest one that is no draft. Nothing where it keeps them until they are deleted. */
function Expiry({ video }) {
  if (!video?.expires_at) return null;
  const hours = +((video.expires_at - video.completed_at) / 3600).toPrecision(3);
  return html`<p class="help">This server deletes a video after ${count(hours, "hour")}, favourites too. Download what you want to keep.</p>`;
}

function Card({ video, chosen, onOpen, act, isFavourite, favour }) {
  const [isPlaying, play] = useState(false);
  const offered = Object.entries(ACTIONS).filter(([name]) => name !== "compare" || (!chosen && video.status === "completed"));
  return html`
    <li class="card ${video.status} ${chosen ? "chosen" : ""}" data-id=${video.id}
      onPointerEnter=${e => play(e.pointerType === "mouse")} onPointerLeave=${() => play(false)}
      onFocusIn=${e => play(e.target.matches(":focus-visible"))} onFocusOut=${() => play(false)}>
      <button type="button" class="open" aria-current=${chosen ? "true" : undefined} onClick=${() => onOpen(video)}>
        <${Thumbnail} video=${video} isPlaying=${isPlaying && !reducesMotion()} />
        <span class="prompt">${video.prompt}</span>
        <span class="about">${stateOf(video)}</span>
      </button>
      <div class="card-actions">
        <${IconButton} icon="star" title="Favourite" label="Favourite: ${video.prompt}" aria-pressed=${String(isFavourite)}
          onClick=${() => favour(video)} />
        ${offered.map(([name, [icon, label]]) => html`
          <${ActButton} as=${IconButton} key=${name} icon=${icon} title=${label} label="${label}: ${video.prompt}" act=${() => act(name, video)} />`)}
      </div>
    </li>`;
}

function Thumbnail({ video, isPlaying }) {
  const { value } = useMedia(video, "thumbnail"), { value: clip } = useMedia(video, isPlaying && "video");
  return html`
    <span class="thumb">
      ${value ? html`<img src=${value.url} alt="" />` : html`<span class="blank">${isSound(video) && html`<${Icon} name="sound" />`}</span>`}
      ${clip?.type.startsWith("video/") && html`<video src=${clip.url} autoplay loop muted playsinline></video>`}
      ${isLive(video) && html`<progress max="100" value=${video.progress} aria-label="Progress"></progress>`}
    </span>`;
}
