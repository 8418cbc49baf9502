// The list of videos, and the drafts of those that this tab created, to create them again
import { read } from "./api.js";
import { keep, recall } from "./kept.js";
import { fieldsOf, valuesFrom } from "./schema.js";
import { isLive } from "./stream.js";
import { useRef, useState } from "./view.js";

const PAGE = 24;
export const MOST_LISTED = 100; // videos that the server sends at once
const MOST_RECIPES = 100; // that outlast a reload

// --- drafts of videos
const recipeOf = id => recall("recipes")?.[id];

export function remember(id, draft) {
  const recipes = { ...recall("recipes"), [id]: draft };
  const plain = Object.entries(recipes).slice(-MOST_RECIPES).map(([name, kept]) => [name, { ...kept, values: withoutFiles(kept.values) }]);
  keep("recipes", recipes, Object.fromEntries(plain));
}

const holdsFile = value => value instanceof Blob || (Array.isArray(value) && value.some(row => row && Object.values(row).some(holdsFile)));
const withoutFiles = values => Object.fromEntries(Object.entries(values).filter(([, value]) => !holdsFile(value)));

/** The draft of a remix: its source's with another prompt, if that is known. */
export function remixed({ id, seed }, prompt) {
  const recipe = recipeOf(id);
  return recipe && { ...recipe, prompt, values: { ...recipe.values, seed } };
}

/** A video's draft: the stored one, else what the Video object contains. */
export function draftOf(video, families) {
  if (recipeOf(video.id)) return recipeOf(video.id);
  const family = families.find(({ id }) => video.model?.split("/")[0] === id) ?? families[0];
  const pipeline = video.pipeline in family.pipelines ? video.pipeline : family.default_pipeline;
  return { model: family.id, task: "text", pipeline, prompt: video.prompt, values: valuesFrom(video, fieldsOf(family, pipeline)) };
}

/** Whether the Video object lacks settings that the video was made with. */
export const isDerived = video => Boolean(video.remixed_from_video_id || video.draft) && !recipeOf(video.id);

// --- the list, in the server's order: newest first
const later = (old, seen) => (old && !isLive(old) ? old : seen); // a late answer cannot restart a video that has ended
const without = (list, gone) => list.filter(({ id }) => id !== gone);

function withVideo(list, video) {
  if (list.some(({ id }) => id === video.id)) return list.map(old => (old.id === video.id ? later(old, video) : old));
  const place = list.findIndex(old => old.created_at <= video.created_at);
  return place < 0 ? [...list, video] : list.toSpliced(place, 0, video);
}

/** Merge a new first page: the watched video is newer than any page, and older videos stay. */
function withPage(list, { data, has_more: hasMore }, watched) {
  const known = Object.fromEntries(list.map(video => [video.id, video])), fresh = new Set(data.map(({ id }) => id));
  const older = hasMore ? list.filter(video => !fresh.has(video.id) && video.created_at <= data.at(-1).created_at) : [];
  return [...data.map(video => (video.id === watched && known[watched]) || later(known[video.id], video)), ...older];
}

export function useVideos() {
  const [list, setList] = useState([]), [hasMore, setMore] = useState(false), [loaded, setLoaded] = useState(false);
  const changes = useRef(0); // counts changes of the list: pages requested before one are out of date
  const apart = useRef(new Set()); // videos older than the listed ones, which a link named
  const fetchPage = (after, limit, options) => read(`v1/videos?limit=${limit}&order=desc${after ? `&after=${after}` : ""}`, options);
  return {
    list, hasMore, loaded,
    upsert(video) {
      if (!list.some(({ id }) => id === video.id)) changes.current++;
      if (hasMore && list.every(old => old.created_at > video.created_at)) apart.current.add(video.id);
      setList(old => withVideo(old, video));
    },
    drop(id) {
      changes.current++;
      setList(old => without(old, id));
    },
    async refresh(watched) {
      const before = changes.current, page = await fetchPage(null, PAGE, { quiet: true });
      if (changes.current !== before) return;
      setList(old => withPage(old, page, watched));
      if (list.length <= PAGE) setMore(page.has_more);
      setLoaded(true);
    },
    async more(limit = PAGE) {
      const page = await fetchPage(list.findLast(({ id }) => !apart.current.has(id)).id, limit);
      const fresh = old => page.data.filter(({ id }) => !old.some(video => video.id === id));
      setList(old => [...old, ...fresh(old)].toSorted((one, other) => other.created_at - one.created_at));
      setMore(page.has_more);
      return page.data[0];
    },
  };
}
