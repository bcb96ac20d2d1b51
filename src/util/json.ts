// Parses JSON whose keys come from users. In Node.js 26, `JSON.parse` can return a key with an escape as another key that
// the process has seen before: after `{"a":0,"\\":0}`, the second key of `{"a":0,"\n":0}` is a backslash. See
// https://github.com/nodejs/node/issues/63785.

const BACKSLASH = 0x5c;
const SPACE = 0x20;
/** A bracket, the first character of a string, or another value. */
const TOKEN = /[[\]{}"]|[^\s,:[\]{}"]+/g;

/** Does what `JSON.parse` should do. @throws SyntaxError */
export function parseJson(text: string): unknown {
  const value: unknown = JSON.parse(text);
  return hasEscapedKey(text) ? parseByToken(text) : value;
}

/** Returns whether `JSON.parse` may misread the text. */
export function hasEscapedKey(text: string): boolean {
  for (let at = text.indexOf("\\"); at !== -1; at = text.indexOf("\\", at)) {
    at = endOfString(text, at);
    if (at === -1) break;
    while (text.charCodeAt(at) <= SPACE) at += 1;
    if (text[at] === ":") return true;
  }
  return false;
}

/** Returns the position behind a string, or -1. @param start its opening quote, or a position within it */
export function endOfString(text: string, start: number): number {
  for (let quote = text.indexOf('"', start + 1); quote !== -1; quote = text.indexOf('"', quote + 1)) {
    let backslashes = 0;
    while (text.charCodeAt(quote - 1 - backslashes) === BACKSLASH) backslashes += 1;
    if (backslashes % 2 === 0) return quote + 1;
  }
  return -1;
}

/** The text must be valid. Nothing here recurses, because a value may be deeper than the call stack. */
function parseByToken(text: string): unknown {
  /** The keys and values of all open containers. */
  const members: unknown[] = [];
  /** Where the members of each open container begin. */
  const starts: number[] = [];
  const tokens = new RegExp(TOKEN);
  for (let match = tokens.exec(text); match !== null; match = tokens.exec(text)) {
    const [token] = match;
    if (token === "[" || token === "{") starts.push(members.length);
    else if (token === "]" || token === "}") {
      const contents = members.splice(starts.pop() ?? 0);
      members.push(token === "]" ? contents : objectOf(contents));
    } else {
      if (token === '"') tokens.lastIndex = endOfString(text, match.index);
      members.push(JSON.parse(text.slice(match.index, tokens.lastIndex)));
    }
  }
  return members[0];
}

/** An assignment would treat the key `__proto__` as the prototype. */
function objectOf(keysAndValues: readonly unknown[]): object {
  const entries: unknown[][] = [];
  for (let at = 0; at < keysAndValues.length; at += 2) entries.push(keysAndValues.slice(at, at + 2));
  return Object.fromEntries(entries);
}
