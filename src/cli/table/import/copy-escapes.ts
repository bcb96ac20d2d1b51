// PostgreSQL's COPY doubles the backslashes in JSON. The result is often still valid JSON, but with other strings: a line break
// becomes a backslash and an n.

import { BadInput } from "./bad-input.js";

/** Whether a file is plain JSON, or JSON in the text format of COPY. */
export const ESCAPES = ["json", "copy"] as const;
export type Escapes = (typeof ESCAPES)[number];

export const COPY_ADVICE = "if PostgreSQL's COPY has written the file, pass --escapes copy";

const COPY_ESCAPE = /\\([\\nrt]|$)/g;
const BACKSLASHES = /(\\+)(u[\da-fA-F]{4}|.)/gs;
const JSON_ESCAPE = /^(["/bfnrt]|u.{4})$/;

/** Undoes the escapes of COPY. It escapes white space only between the tokens of JSON, where a space keeps the numbers of lines. */
export async function* withoutCopyEscapes(texts: AsyncIterable<string>): AsyncGenerator<string> {
  let held = "";
  for await (const text of texts) {
    const joined = held + text;
    held = "";
    yield joined.replace(COPY_ESCAPE, (_escape, character: string) => {
      if (character !== "") return character === "\\" ? character : " ";
      held = "\\";
      return "";
    });
  }
  yield held;
}

/** Stops at a row that can be read both ways, unless an earlier row has shown that COPY has not written the file. */
export class CopyDetector {
  #isPlainJson = false;

  /** @throws BadInput */
  check(row: string): void {
    if (this.#isPlainJson || !row.includes("\\")) return;
    for (const [, run = "", next = ""] of row.matchAll(BACKSLASHES)) {
      const couldBeDoubled = run.length % 4 === 0 || (run.length % 2 === 0 && JSON_ESCAPE.test(next));
      // In a valid row, a quote behind an even number of backslashes ends a string. COPY would have left it open.
      this.#isPlainJson = !couldBeDoubled || (next === '"' && run.length % 4 !== 0);
      if (this.#isPlainJson) return;
    }
    throw new BadInput(`every backslash in the row is doubled: ${COPY_ADVICE}, and otherwise --escapes json`);
  }
}
