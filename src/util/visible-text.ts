// Makes text from a state or an exception safe to show to an operator.

import { messageOf } from "./thrown.js";

/** JSON leaves these in a string, where they could control a terminal or reverse the text. */
const INVISIBLE = /[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/u;
/** The flags of England, Scotland and Wales. Other sequences of tag characters can hide a text. */
const FLAG =
  /\u{1f3f4}\u{e0067}\u{e0062}(?:\u{e0065}\u{e006e}\u{e0067}|\u{e0073}\u{e0063}\u{e0074}|\u{e0077}\u{e006c}\u{e0073})\u{e007f}/u;
const EMOJI_JOINER =
  /[\p{Extended_Pictographic}\p{Emoji_Modifier}]\ufe0f?\u200d(?=\p{Extended_Pictographic})/u;
/** In Arabic and Indic scripts, U+200C and U+200D are part of the spelling. */
const WORD_JOINER = /(?=[\p{L}\p{M}])[\u0600-\u0dff][\u200c\u200d]/u;
const KEPT_OR_INVISIBLE = new RegExp(
  `(${FLAG.source}|${EMOJI_JOINER.source}|${WORD_JOINER.source})|${INVISIBLE.source}`,
  "gu",
);
const MAX_SUMMARY_LENGTH = 300;

/** Replaces each invisible character, unless it belongs to an emoji or a word. */
export function replaceInvisible(text: string, replace: (character: string) => string): string {
  return text.replace(KEPT_OR_INVISIBLE, (character, kept: string | undefined) => kept ?? replace(character));
}

/** Replaces invisible characters with the escape sequences of JSON. */
export function escapeInvisible(text: string): string {
  const escapeUnit = (unit: string): string => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`;
  return replaceInvisible(text, (character) => character.split("").map(escapeUnit).join(""));
}

/** Returns the start of an exception's message, for a status report. */
export function summaryOf(thrown: unknown): string {
  return escapeInvisible(messageOf(thrown).slice(0, MAX_SUMMARY_LENGTH).toWellFormed());
}
