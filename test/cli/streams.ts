// Replaces this process's standard streams until the test ends.

import { Writable } from "node:stream";
import { replace } from "./surroundings.js";

const ERASED_LINE = "\r\u001b[K";

/** @returns each write so far */
export function recordStream(
  name: "stdout" | "stderr",
  terminal: { readonly isTTY?: boolean; readonly columns?: number } = {},
): string[] {
  const written: string[] = [];
  const stream = new Writable({
    write: (chunk, _, done) => {
      written.push(String(chunk));
      done();
    },
  });
  replace(process, name, Object.assign(stream, terminal));
  return written;
}

/**
 * Makes standard error a terminal.
 * @returns a function that lists the progress lines so far, with "" for a cleared line
 */
export function recordProgress(): () => string[] {
  const written = recordStream("stderr", { isTTY: true });
  return () => written.map((text) => text.replace(ERASED_LINE, ""));
}
