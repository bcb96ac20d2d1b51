// PostgreSQL's COPY and the mysql client double the backslashes in JSON. The result is often still valid JSON, but with other strings:
// a line break becomes a backslash and an n.

/** Whether a file is plain JSON, or JSON in the text format of COPY. */
export const ESCAPES = ["json", "copy"] as const;
export type Escapes = (typeof ESCAPES)[number];

export const COPY_ADVICE =
  "if PostgreSQL's COPY or \\copy, or the mysql or mariadb client without --raw, has written the file, pass --escapes copy";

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

/** Finds rows that can be read both ways, until a row shows that the backslashes of the file are not doubled. */
export class CopyDetector {
  #isPlainJson = false;

  isAmbiguous(row: string): boolean {
    if (this.#isPlainJson || !row.includes("\\")) return false;
    for (const [, run = "", next = ""] of row.matchAll(BACKSLASHES)) {
      const couldBeDoubled = run.length % 4 === 0 || (run.length % 2 === 0 && JSON_ESCAPE.test(next));
      // In a valid row, a quote behind an even number of backslashes ends a string. COPY would have left it open.
      this.#isPlainJson = !couldBeDoubled || (next === '"' && run.length % 4 !== 0);
      if (this.#isPlainJson) return false;
    }
    return true;
  }
}
