// What the tab keeps for its API key, such as filters and what was typed into the form. It outlasts a reload, but not the key

// Servers under different prefixes of one origin share the storage, and must not get each other's data.
export const PREFIX = new URL(".", document.baseURI).pathname.slice(0, -1);
const NAME = `aiprod.kept${PREFIX}`;

const readStored = () => JSON.parse(sessionStorage.getItem(NAME) ?? "{}");
let kept = readStored();

export const recall = name => kept[name];

/** Keep a value. A reload leaves what is `stored` of it, which must be JSON. */
export function keep(name, value, stored = value) {
  kept[name] = value;
  sessionStorage.setItem(NAME, JSON.stringify({ ...readStored(), [name]: stored }));
}

export function forgetKept() {
  kept = {};
  sessionStorage.removeItem(NAME);
}
