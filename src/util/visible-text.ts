// Makes text from a state or an exception safe to show to an operator.

import { messageOf } from "./thrown.js";

/** JSON leaves these in a string, where they could control a terminal or reverse the text. */
const INVISIBLE = /[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu;
const MAX_SUMMARY_LENGTH = 300;

/** Replaces invisible characters with the escape sequences of JSON. */
export function escapeInvisible(text: string): string {
  const escapeUnit = (unit: string): string => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`;
  return text.replace(INVISIBLE, (character) => character.split("").map(escapeUnit).join(""));
}

/** Returns the start of an exception's message, for a status report. */
export function summaryOf(thrown: unknown): string {
  return escapeInvisible(messageOf(thrown).slice(0, MAX_SUMMARY_LENGTH).toWellFormed());
}
