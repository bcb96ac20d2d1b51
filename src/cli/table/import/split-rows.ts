// Finds the objects in JSON Lines, in a JSON array, or in a series of either, and holds only one of them at a time. It follows
// brackets and strings, and leaves the rest of the syntax to `JSON.parse`. The streaming parsers on npm report no line numbers.

import { BadInput, type Place } from "./bad-input.js";
import { COPY_ADVICE } from "./copy-escapes.js";
import { notARow, unwrapAdvice } from "./other-formats.js";

export interface RowText {
  readonly text: string;
  readonly place: Place;
}

/** It bounds the memory that a missing bracket can take. */
const MAX_ROW_LENGTH = 32 * 1024 * 1024;

/** Joined files have byte order marks in the middle. `jq --seq` writes record separators, and DOS ends a file with Ctrl-Z. */
const SEPARATORS = " \t\r\n,\ufeff\u00a0\x1e\x1a";
const LINE_FEED = 0x0a;
const CARRIAGE_RETURN = 0x0d;
const QUOTE = 0x22;
const BACKSLASH = 0x5c;
const OPEN_BRACE = 0x7b;
const CLOSE_BRACE = 0x7d;
const SAMPLE_LENGTH = 200;

/** Yields the rows that each piece of text completes. @throws BadInput after it has yielded all rows in front of the problem */
export async function* splitRows(texts: AsyncIterable<string>): AsyncGenerator<Iterable<RowText>> {
  const splitter = new RowSplitter();
  try {
    for await (const text of texts) yield splitter.split(text);
  } catch (error) {
    throw error instanceof BadInput ? new BadInput(error.message, { line: splitter.line }) : error;
  }
  splitter.end();
}

class RowSplitter {
  line = 1;
  #previous = 0;
  #rows = 0;
  #isInArray = false;
  /** Where the current row begins. Undefined between rows. */
  #place: Place | undefined;
  /** The part of the current row that earlier pieces have supplied. */
  #text = "";
  #depth = 0;
  #isInString = false;
  #isEscaped = false;

  *split(piece: string): Generator<RowText> {
    for (let at = 0; at < piece.length;) {
      const place = this.#place;
      if (place === undefined) {
        at = this.#skipToRow(piece, at);
        continue;
      }
      const end = this.#followRow(piece, at);
      this.#text += piece.slice(at, end);
      at = end;
      if (this.#text.length > MAX_ROW_LENGTH) {
        throw new BadInput(
          `the row does not end within ${MAX_ROW_LENGTH / 2 ** 20} MiB: it lacks a closing brace, or is too large. If an object surrounds the rows, ${unwrapAdvice("rows")}`,
          place,
        );
      }
      if (this.#depth > 0) return;
      const text = this.#text;
      this.#text = "";
      this.#place = undefined;
      yield { text, place };
    }
  }

  end(): void {
    if (this.#place !== undefined)
      throw new BadInput(
        "the row does not end: it lacks a closing brace, or the file is truncated",
        this.#place,
      );
    if (this.#isInArray)
      throw new BadInput("the array lacks its closing bracket: the file may be truncated", {
        line: this.line,
      });
  }

  /** Returns the position of the next row, or the end of the piece. */
  #skipToRow(piece: string, start: number): number {
    for (let at = start; at < piece.length; at += 1) {
      const character = piece.charAt(at);
      this.#countLine(piece.charCodeAt(at));
      if (SEPARATORS.includes(character)) continue;
      if (character === (this.#isInArray ? "]" : "[")) {
        this.#isInArray = !this.#isInArray;
        continue;
      }
      this.#rows += 1;
      this.#place = { line: this.line, item: this.#isInArray ? this.#rows : undefined };
      if (character === "{") return at;
      const startsFile = this.#rows === 1 && !this.#isInArray;
      throw new BadInput(notARow(piece.slice(at, at + SAMPLE_LENGTH), startsFile), this.#place);
    }
    return piece.length;
  }

  /** Returns the position behind the current row, or the end of the piece. */
  #followRow(piece: string, start: number): number {
    for (let at = start; at < piece.length; at += 1) {
      const code = piece.charCodeAt(at);
      if (this.#isInString) {
        if (code === LINE_FEED || code === CARRIAGE_RETURN) throw this.#openString(piece.slice(start, at));
        if (code === QUOTE && !this.#isEscaped) this.#isInString = false;
        this.#isEscaped = code === BACKSLASH && !this.#isEscaped;
        continue;
      }
      this.#countLine(code);
      if (code === QUOTE) this.#isInString = true;
      else if (code === OPEN_BRACE) this.#depth += 1;
      else if (code === CLOSE_BRACE && --this.#depth === 0) return at + 1;
      else if (code === BACKSLASH)
        throw new BadInput(`a backslash is outside a string: ${COPY_ADVICE}`, this.#place);
    }
    return piece.length;
  }

  #countLine(code: number): void {
    if (code === CARRIAGE_RETURN || (code === LINE_FEED && this.#previous !== CARRIAGE_RETURN))
      this.line += 1;
    this.#previous = code;
  }

  #openString(rest: string): BadInput {
    const advice = (this.#text + rest).includes('\\\\"')
      ? COPY_ADVICE
      : "close it, and write a line break in a string as \\n";
    const where = this.line === this.#place?.line ? "its line" : `line ${this.line}`;
    return new BadInput(`a string is still open at the end of ${where}: ${advice}`, this.#place);
  }
}
