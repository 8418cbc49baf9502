// The form that signs a link to a video, for viewers without an API key
import { hasKey, send } from "./api.js";
import { useResult } from "./hooks.js";
import { CopyButton, Select, day, html, useState } from "./view.js";

const HOUR = 3600;
const LIFETIMES = [[HOUR, "1 hour"], [24 * HOUR, "1 day"], [168 * HOUR, "1 week"]];

export function SignedLink({ video }) {
  const [seconds, setSeconds] = useState(HOUR);
  const sign = () => send(`v1/videos/${video.id}/links`, { expires_in: seconds });
  const { value: links, error } = useResult(sign, [seconds]);
  return html`
    <section class="next" aria-label="Signed link">
      <${Select} id="link-lifetime" label="Valid for" value=${seconds} options=${LIFETIMES}
        choose=${text => setSeconds(Number(text))} />
      ${error && html`<p class="fault" role="alert">${error.message}</p>`}
      ${links && html`
        <input type="text" readonly aria-label="URL" value=${links.video} onFocus=${event => event.target.select()} />
        <p class="help">${reachOf(links)}</p>
        <${CopyButton} text=${links.video} />`}
    </section>`;
}

function reachOf({ expires_at: end }) {
  if (!hasKey()) return "Without API keys the server answers this machine only.";
  return `It opens the file without a key until ${day(end)}, unless the video is deleted or your key is revoked.`;
}
