// The error for input that cannot be imported.

import { abridged } from "../../../util/shown.js";
import { escapeInvisible } from "../../../util/visible-text.js";

const MAX_EXCERPT_LENGTH = 100;

/** Where a row begins in a file. */
export interface Place {
  readonly line: number;
  /** Its number among the rows of the file, if it is in an array. An array may have all its rows on one line. */
  readonly item?: number | undefined;
}

export class BadInput extends Error {
  override readonly name = "BadInput";

  /** @param place is undefined for a problem of the encoding, until the reader of lines adds it */
  constructor(
    message: string,
    readonly place?: Place,
  ) {
    super(message);
  }
}

/** Correcting this row changes the type of the keys, so a repeated import would not find the rows that it has written. */
export class RoundedKey extends BadInput {}

export function placeText({ line, item }: Place): string {
  return item === undefined ? `line ${line}` : `line ${line}, row ${item}`;
}

/** Returns text of the file for a message. */
export function excerpt(text: string): string {
  return escapeInvisible(abridged(text, MAX_EXCERPT_LENGTH));
}
