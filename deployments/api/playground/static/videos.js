// The list of videos: the server's newest ones, read again and again, and those that the address names
import { read } from "./api.js";
import { useMemo, useState } from "./view.js";

const PAGE = 24;
const MAX_LISTED = 100; // videos that the server sends at once
export const WHOLE_ID = /^video_[0-9a-f]{32}$/;

const readPage = (after, limit) => read(`v1/videos?limit=${limit}&order=desc${after ? `&after=${after.id}` : ""}`, { isPoll: true });

/** The server's newest `count` videos. */
async function readNewest(count) {
  const listed = [];
  for (let hasMore = true; ; ) {
    if (!hasMore || listed.length >= count) return { listed, hasMore };
    const page = await readPage(listed.at(-1), Math.min(count - listed.length, MAX_LISTED));
    listed.push(...page.data);
    hasMore = page.has_more;
  }
}

/** The videos with these ids as `apart`, and the ids that the server does not know as `gone`. */
async function readApart(ids) {
  const found = await Promise.all(ids.map(id => read(`v1/videos/${id}`, { isPoll: true }).catch(problem => {
    if (!problem.isGone) throw problem;
  })));
  return { apart: found.filter(Boolean), gone: ids.filter((_, place) => !found[place]) };
}

/** The last reading, newest first, with the `news` that have come since it began: a video, or null for one that was deleted. */
function merged({ listed, apart, news }) {
  const known = new Map([...listed, ...apart].map(video => [video.id, video]));
  const ids = [...[...news.keys()].filter(id => !known.has(id)).reverse(), ...known.keys()];
  const videos = ids.map(id => (news.has(id) ? news.get(id).video : known.get(id))).filter(Boolean);
  return videos.sort((one, other) => other.created_at - one.created_at);
}

/** Each reading replaces the whole list, so it has no gaps and no old states. Readings take turns. */
class VideoList {
  named = [];
  #state = { listed: [], apart: [], gone: [], news: new Map(), hasMore: false, isLoaded: false, problem: undefined };
  #asked = PAGE; // as many as the user has asked to see
  #count = PAGE; // with those that a search has needed
  #clock = 0;
  #turn = Promise.resolve();
  #show;

  constructor(show) {
    this.#show = show;
  }

  get state() {
    return { ...this.#state, pages: Math.ceil(this.#count / MAX_LISTED) };
  }

  #change(fields) {
    this.#state = { ...this.#state, ...fields };
    this.#show(this.state);
  }

  #inTurn(work) {
    const done = this.#turn.then(work);
    this.#turn = done.catch(() => {});
    return done;
  }

  #hear(id, video) {
    this.#change({ news: new Map(this.#state.news).set(id, { video, at: ++this.#clock }) });
  }

  note = video => this.#hear(video.id, video);
  drop = id => this.#hear(id, null);

  refresh = () => this.#inTurn(async () => {
    const began = ++this.#clock;
    try {
      const newest = await readNewest(this.#count);
      const others = await readApart(this.named.filter(id => WHOLE_ID.test(id) && !newest.listed.some(video => video.id === id)));
      const news = new Map([...this.#state.news].filter(([, { at }]) => at > began));
      this.#change({ ...newest, ...others, news, isLoaded: true, problem: undefined });
    } catch (problem) {
      this.#change({ problem });
    }
  });

  /** Add older videos, and return the first of them. Those of a search are kept until `endSearch`. */
  more = ({ isSearch = false } = {}) => this.#inTurn(async () => {
    const limit = isSearch ? MAX_LISTED : PAGE, { listed } = this.#state;
    const page = await readPage(listed.at(-1), limit);
    this.#count = listed.length + limit;
    if (!isSearch) this.#asked = this.#count;
    this.#change({ listed: [...listed, ...page.data], hasMore: page.has_more });
    return page.data[0];
  });

  endSearch = () => {
    this.#inTurn(() => { this.#count = this.#asked; });
  };
}

/** `named`: the ids of videos to have in the list however old they are. */
export function useVideos(named) {
  const [, setState] = useState(), videos = useMemo(() => new VideoList(setState), []), { state } = videos;
  videos.named = named;
  const list = useMemo(() => merged(state), [state.listed, state.apart, state.news]);
  const { note, drop, refresh, more, endSearch } = videos;
  return { ...state, list, note, drop, refresh, more, endSearch };
}
