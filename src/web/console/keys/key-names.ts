// Helpers to display keys, which may contain any character, and to compute key ranges.

import { replaceInvisible } from "../../../util/visible-text.js";

/** Replaces invisible characters with escape sequences. */
export function visible(text: string): string {
  return replaceInvisible(text, escaped);
}

function escaped(character: string): string {
  return `\\u{${character.codePointAt(0)?.toString(16)}}`;
}

/** Matches spaces that HTML would collapse, or that look like an ordinary space. */
const LOST_BLANKS = /^ +| +$| {2,}|(?! )\p{Zs}/gu;

/** Like `visible`, for a key name or a part of one. Also escapes spaces that would make two names look the same. */
export function visibleName(text: string): string {
  return visible(text).replaceAll(LOST_BLANKS, (blanks) => [...blanks].map(escaped).join(""));
}

/** Like `visible`, but keeps line breaks and tabs. */
export function visibleLines(text: string): string {
  return text.replaceAll(/[^\t\r\n]+/g, (part) => visible(part));
}

/** Returns the first key after all keys with this prefix, or an empty string if there is none. */
export function endOf(prefix: string): string {
  const characters = [...prefix];
  for (;;) {
    const code = characters.pop()?.codePointAt(0);
    if (code === undefined) return "";
    if (code === 0x10ffff) continue;
    // Skip the surrogates, which are not characters.
    return characters.join("") + String.fromCodePoint(code === 0xd7ff ? 0xe000 : code + 1);
  }
}

/** Compares keys as the store does. The operator `<` would put an emoji before U+E000 to U+FFFF. */
export function sortsBefore(key: string, other: string): boolean {
  let at = 0;
  while (at < key.length && key[at] === other[at]) at += 1;
  return (key.codePointAt(at) ?? -1) < (other.codePointAt(at) ?? -1);
}

/** Returns the folder of a key, such as `a/b/` for `a/b/c`. */
export function folderOf(key: string): string {
  return key.slice(0, key.lastIndexOf("/") + 1);
}

/** Leaves out each prefix that another one covers, so that no key is below two of them. */
export function outermost(prefixes: readonly string[]): string[] {
  const distinct = [...new Set(prefixes)];
  return distinct.filter((prefix) => !distinct.some((other) => other !== prefix && prefix.startsWith(other)));
}
