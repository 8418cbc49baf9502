// The frame of the page: header, banners, dialogs, and the start screen
import { declineKey, forgetKey, giveKey, hasKey, wantKey } from "./api.js";
import { GREETING, ideasOf, introOf, isDemo } from "./ideas.js";
import { PAGES } from "./pages.js";
import { ServeReal } from "./samples.js";
import { isLive } from "./stream.js";
import { Button, Confirm, Dialog, Ideas, IconButton, faultAttributes, html, useState } from "./view.js";

/** The server's state in a word. Without its graph, the page knows only that it answers. */
function healthOf({ online, starting }, graph) {
  if (!online) return "Offline";
  if (starting) return "Starting";
  if (!graph) return "Online";
  if (graph.paused) return "Paused";
  if (graph.held) return "Held";
  return graph.dispatchers ? "Ready" : "Stalled";
}

/** `video`: the video that was selected before another `page`. */
export function Header({ state, graph, video = "", page }) {
  const word = healthOf(state, graph);
  const { jobs = {} } = graph ?? {};
  const load = [jobs.in_progress && `${jobs.in_progress} running`, jobs.queued && `${jobs.queued} queued`].filter(Boolean).join(", ");
  return html`
    <header>
      <h1>AIPROD <span>playground</span></h1>
      <nav aria-label="Pages">
        <a href="#${video}" aria-current=${page ? undefined : "page"}>Videos</a>
        ${[...PAGES].map(([name, each]) => html`
          <a key=${name} href="#${name}" aria-current=${each === page ? "page" : undefined}>${each.title}</a>`)}
      </nav>
      <p class="health ${word.toLowerCase()}">
        <span class="light" aria-hidden="true"></span>${word}${load && html`<small>${load}</small>`}
      </p>
      <${Button} icon="key" class="quiet key" onClick=${wantKey}><span>${hasKey() ? "API key set" : "API key"}</span><//>
      ${state.asking && html`<${KeyDialog} refused=${state.refused} />`}
    </header>`;
}

/** `problem`: why the last poll has failed, which goes with the next that succeeds. `notice` stays until it is dismissed. */
export function Banners({ state, problem, notice, dismiss }) {
  const word = !state.online
    ? "The server does not answer. Trying again by itself; nothing is lost."
    : state.starting && `The server is starting: ${state.starting}. This page goes on when it is ready.`;
  return html`
    <div class="banners">
      <div role="status">${word && html`<p class="banner">${word}</p>`}</div>
      ${state.locked && html`
        <p class="banner">The server wants an API key. <${Button} class="quiet" onClick=${wantKey}>Enter a key<//></p>`}
      ${problem && !word && problem.code !== "locked" && html`
        <p class="banner alert" role="alert">This page may be out of date. ${problem.message}</p>`}
      ${notice && html`
        <p class="banner alert" role="alert"><span>${notice}</span><${IconButton} icon="close" label="Dismiss" onClick=${dismiss} /></p>`}
    </div>`;
}

/** Shown while there are no videos. */
export function Welcome({ family, use }) {
  const intro = introOf(family);
  return html`
    <div class="screen welcome">
      <p class="lead" lang=${GREETING.lang} dir=${GREETING.dir}>${GREETING.text}</p>
      <p lang=${intro.lang} dir=${intro.dir}>${intro.text}</p>
      <${Ideas} ideas=${ideasOf(family)} use=${use} />
      ${isDemo(family) && html`<small>It draws one shape at a time. Everything else needs <${ServeReal} /></small>`}
    </div>`;
}

function KeyDialog({ refused }) {
  const [key, setKey] = useState("");
  const [fault, setFault] = useState(refused ? "The server does not know this key, or it has expired or was revoked. Enter another." : "");
  const submit = event => {
    event.preventDefault();
    if (/^[\x21-\x7e]+$/.test(key.trim())) giveKey(key.trim());
    else setFault("A key has letters, digits and signs, and no spaces.");
  };
  return html`
    <${Dialog} label="API key" onClose=${declineKey}>
      <form onSubmit=${submit} noValidate>
        <p>The server asks who you are. The key stays in this tab and is forgotten when you close it.</p>
        ${hasKey() && html`<p>Changing or forgetting the key clears the page, with its form and filters.</p>`}
        <label for="api-key">Key</label>
        <input id="api-key" type="password" autocomplete="off" spellcheck=${false} placeholder="ap_…" value=${key}
          ...${faultAttributes(fault, "api-key-fault")} onInput=${e => setKey(e.target.value)} />
        ${fault && html`<p class="fault" id="api-key-fault" role="alert">${fault}</p>`}
        <div class="actions">
          <button class="primary">Use this key</button>
          <${Button} onClick=${declineKey}>Not now<//>
          ${hasKey() && html`<${Button} class="quiet" onClick=${forgetKey}>Forget the key<//>`}
        </div>
      </form>
    <//>`;
}

export function DeleteDialog({ video, onClose, onDelete }) {
  return html`
    <${Confirm} label="Delete this video?" yes="Delete" no="Keep" act=${onDelete} onClose=${onClose}>
      <p class="prompt">${video.prompt}</p>
      <p>${isLive(video) ? "It is stopped first. " : ""}It cannot be brought back.</p>
    <//>`;
}
