// Times as the operator's page shows and reads them: in the browser's zone, and in one form, so that a shown time can be typed
export const ZONE = Intl.DateTimeFormat().resolvedOptions().timeZone;
const WITHOUT_ZONE = /^(\d{4})(?:-(\d\d)$|-?(\d\d)-?(\d\d)(?:[Tt ]+(\d\d?):(\d\d)(?::(\d\d)(?:[.,]\d+)?)?)?$)/;

const two = number => String(number).padStart(2, "0");
const partsOf = date => [date.getFullYear(), date.getMonth() + 1, date.getDate(), date.getHours(), date.getMinutes(), date.getSeconds()];
const dateOf = ([year, month, day = 1, ...time]) => new Date(year, month - 1, day, ...time);

function written(date) {
  const parts = partsOf(date).map(two);
  return `${parts.slice(0, 3).join("-")} ${parts.slice(3).join(":")}`;
}

export const timeOf = seconds => written(new Date(1000 * seconds));

/** A typed month, day or time with the browser's zone, since the server would read it as UTC. Any other text stays as it is.
 *
 * As an end, a month, a day or a second is included. */
export function withZone(text, { isEnd = false } = {}) {
  const parts = WITHOUT_ZONE.exec(text)?.slice(1).filter(part => part !== undefined).map(Number);
  if (!parts) return text;
  const isDate = partsOf(dateOf(parts.slice(0, 3))).slice(0, 3).every((part, place) => part === (parts[place] ?? 1));
  const [hour = 0, minute = 0, second = 0] = parts.slice(3);
  if (!isDate || hour > 23 || minute > 59 || second > 59) return text; // the server says what is wrong
  const isMinute = parts.length === 5;
  const date = dateOf(isEnd && !isMinute ? parts.with(-1, parts.at(-1) + 1) : parts), ahead = -date.getTimezoneOffset();
  return `${written(date)}${ahead < 0 ? "-" : "+"}${two(Math.floor(Math.abs(ahead) / 60))}:${two(Math.abs(ahead) % 60)}`;
}
