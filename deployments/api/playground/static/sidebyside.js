// Several videos side by side: variations or drafts of one request, or any two to compare
import { Finish, Screen, stateOf, useMedia } from "./job.js";
import { isLive, isSound } from "./stream.js";
import { ActButton, Button, html, useRef } from "./view.js";

/** `watched`: the one whose `preview` is known. */
export function SideBySide({ videos, watched, preview, open, act }) {
  const all = useRef(null), same = videos.every(({ prompt }) => prompt === videos[0].prompt);
  const restart = () => { for (const video of all.current.querySelectorAll("video")) { video.currentTime = 0; video.play(); } };
  const live = videos.filter(isLive);
  const cancelAll = async () => { for (const video of live.toReversed()) await act("cancel", video); }; // or the next would start
  return html`
    <article class="beside" ref=${all}>
      <header class="label">
        <p class="prompt">${same ? videos[0].prompt : "Side by side"}</p>
        ${live.length > 1 && html`<${ActButton} icon="close" class="quiet" act=${cancelAll}>Cancel all<//>`}
        <${Button} onClick=${restart}>Play together<//>
      </header>
      <ul>${videos.map(video => html`
        <${Tile} key=${video.id} video=${video} prompt=${!same} preview=${video.id === watched.id && preview} open=${open} act=${act} />`)}</ul>
    </article>`;
}

function Tile({ video, prompt, preview, open, act }) {
  const content = useMedia(video, "video");
  return html`
    <li>
      <div class="screen" style=${{ "--ratio": isSound(video) ? "2 / 1" : video.size.replace("x", " / ") }}>
        <${Screen} video=${video} preview=${preview} content=${content} />
      </div>
      ${prompt && html`<p class="prompt">${video.prompt}</p>`}
      <div class="label">
        <small>${isLive(video) ? stateOf(video) : `Seed ${video.seed}`}</small>
        <${Button} class="quiet" aria-label="Open only the video with seed ${video.seed}" onClick=${() => open(video)}>Open<//>
      </div>
      ${video.error && html`<p class="fault">${video.error.message}</p>`}
      ${isLive(video) && html`
        <${ActButton} icon="close" aria-label="Cancel the video with seed ${video.seed}" act=${() => act("cancel", video)}>Cancel<//>`}
      <${Finish} video=${video} act=${act} />
    </li>`;
}
