// Play a long video while it is made: its stream goes into a MediaSource, and is continued at the same byte if the connection breaks.
// A stream that the server has broken off gives way to the finished file
import { call, pause } from "./api.js";
import { isLive } from "./stream.js";
import { useEffect, useState } from "./view.js";

const once = (target, name) => new Promise(resolve => target.addEventListener(name, resolve, { once: true }));

/** The player's source, from the first chunk on, if the video was live when it was opened. It stays, so that playing does not begin anew. */
export function usePlaying(video) {
  const [url, setUrl] = useState(null);
  useEffect(() => {
    if (!video.stream || video.stream_broken || !isLive(video) || !window.MediaSource) return undefined;
    const stop = new AbortController();
    feed(video.id, setUrl, stop.signal).catch(() => { stop.abort(); setUrl(null); }); // the finished file takes its place
    return () => stop.abort();
  }, [video.id, video.stream_broken]);
  useEffect(() => () => url && URL.revokeObjectURL(url), [url]);
  return url && !video.stream_broken && (isLive(video) || video.status === "completed") ? { value: { url, type: "video/mp4" } } : null;
}

async function feed(id, show, signal) {
  const source = new MediaSource();
  let buffer = null;
  for await (const { type, data } of pieces(id, signal)) {
    if (!buffer) {
      if (!type.includes("codecs")) throw new Error("it was made in one piece");
      show(URL.createObjectURL(source));
      await once(source, "sourceopen");
      buffer = source.addSourceBuffer(type);
    }
    buffer.appendBuffer(data);
    await once(buffer, "updateend");
  }
  source.endOfStream();
}

/** Ask for the next bytes until an answer has none. */
async function* pieces(id, signal) {
  for (let offset = 0, failures = 0; ; failures++) {
    const before = offset;
    try {
      const { body, headers } = await call(`v1/videos/${id}/stream?offset=${offset}`, { quiet: true, signal });
      for (let reader = body.getReader(), read; !(read = await reader.read()).done; failures = 0) {
        offset += read.value.length;
        yield { type: headers.get("content-type"), data: read.value };
      }
      if (offset === before) return;
    } catch (problem) {
      if (signal.aborted || problem.isTransient === false) throw problem;
      await pause(Math.min(500 * 2 ** failures, 8000), signal);
    }
  }
}
