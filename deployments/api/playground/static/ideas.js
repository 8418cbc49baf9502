// The greeting, and prompts to begin with. The greeting and what concerns the miniature are in the browser's language
import ENGLISH from "./greetings/en.js";
import { LANGUAGES } from "./greetings/languages.js";

const SCENES = [
  "A paper boat drifts down a rainy street while the camera follows it close to the water",
  "Morning fog lifts from a mountain lake, a heron takes off, wide shot",
  "A baker dusts a loaf with flour in slow motion, warm light from a window",
  "A red tram climbs a steep street at dusk, its windows glowing",
];

const own = await load().catch(() => ENGLISH);
const greeter = own.greeting ? own : ENGLISH; // some languages have ideas alone

/** Load the texts of the first of the browser's languages that has some. */
async function load() {
  for (const tag of navigator.languages) {
    const code = LANGUAGES.find(code => written(code) === written(tag));
    if (code) return (await import(`./greetings/${code}.js`)).default;
  }
  return ENGLISH;
}

/** A language with its script: zh-TW is written like zh-Hant, and fil is tl. */
function written(tag) {
  const { language, script } = new Intl.Locale(tag.replace(/^no\b/, "nb")).maximize();
  return `${language}-${script}`;
}

// Each text has its `lang` and `dir`, for the element that shows it.
const inLanguage = ({ lang, dir }, text) => ({ text, lang, dir });
export const isDemo = ({ demo }) => demo; // the miniature, by any name: its world is one of coloured shapes
export const GREETING = inLanguage(greeter, greeter.greeting);
export const introOf = family => (isDemo(family) ? inLanguage(greeter, greeter.intro) : inLanguage(ENGLISH, family.title));
// A language has null in the place of an idea that the model misreads in it.
const ideasIn = language => language.ideas.map(idea => idea && inLanguage(language, idea));
/** The prompt of what the samples show. */
export const samplePromptOf = family => (isDemo(family) && own.ideas[0]) || ENGLISH.ideas[0];
export const ideasOf = family => (isDemo(family) ? ideasIn(own).filter(Boolean) : SCENES.map(scene => inLanguage(ENGLISH, scene)));
