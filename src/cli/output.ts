// Writes command results, as text or, with `--json`, as one JSON value per line.

import { once } from "node:events";
import { writeSync } from "node:fs";
import { Socket } from "node:net";
import { setImmediate as nextTurn } from "node:timers/promises";
import { styleText } from "node:util";
import { type NodeAddresses, withAddresses } from "../protocol/node-addresses.js";
import { CommandError, ExitStatus } from "./exit-status.js";
import { printableLine, printableText } from "./printable.js";

const STDOUT = 1;

export type Colour = "red" | "green" | "yellow" | "dim" | "bold";

/** Colours text for a terminal that allows it. Scripts read a pipe, so it gets no colours, even with FORCE_COLOR. */
export function paint(colour: Colour, text: string): string {
  return process.stdout.isTTY ? styleText(colour, text) : text;
}

/** The destination of a command's output. Tests pass their own. */
export interface Output {
  /** Writes one line of a result to stdout, with its control characters escaped. A terminal shows the first word in `colour`. */
  line(text: string, colour?: Colour): void;
  /** Writes a value byte for byte. A terminal gets it as escaped text, with a line break. */
  bytes(value: Uint8Array): void;
  /** Writes a status to stderr, with its control characters escaped except for line breaks. It is never part of a result. */
  note(text: string): void;
  /**
   * Resolves when the output so far has drained, which gives long results backpressure. Absent if the output never blocks.
   * @throws OutputClosed if the reader is gone
   * @throws CommandError if a write failed
   */
  drained?(): Promise<void>;
  /** From now on, text that mentions one of these nodes by a random id also shows its address. Not for JSON. */
  showAddresses?(addresses: NodeAddresses): void;
}

/** Returns an output that implements `showAddresses`. */
export function withNodeAddresses(output: Output): Output {
  let known: NodeAddresses = new Map();
  const shown = (text: string): string => (known.size === 0 ? text : withAddresses(text, known));
  return {
    line: (text, colour) => output.line(shown(text), colour),
    bytes: (value) => output.bytes(value),
    note: (text) => output.note(shown(text)),
    ...(output.drained && { drained: output.drained.bind(output) }),
    showAddresses: (addresses) => {
      known = new Map([...known, ...addresses]);
    },
  };
}

/** Thrown when the reader has closed the output, as with `| head`. A command that only prints can then stop. */
export class OutputClosed extends Error {
  override readonly name = "OutputClosed";
}

/** Writes to this process's stdout and stderr. A write error does not end the process; the command decides how to handle it. */
export class ProcessOutput implements Output {
  #failure: NodeJS.ErrnoException | undefined;

  constructor() {
    process.stdout.on("error", (error: NodeJS.ErrnoException) => {
      this.#failure ??= error;
    });
    // There is nowhere to report an error of stderr.
    process.stderr.on("error", () => {});
  }

  line(text: string, colour?: Colour): void {
    const line = printableLine(text);
    const painted = colour && line.replace(/^\S+/, (word) => paint(colour, word));
    this.#write(Buffer.from(`${painted ?? line}\n`));
  }

  bytes(value: Uint8Array): void {
    if (process.stdout.isTTY) this.#write(Buffer.from(`${printableText(Buffer.from(value).toString())}\n`));
    else this.#write(value);
  }

  note(text: string): void {
    process.stderr.write(`${printableText(text)}\n`);
  }

  async drained(): Promise<void> {
    if (process.stdout.writableNeedDrain) await once(process.stdout, "drain").catch(() => undefined);
    // A failed write is reported asynchronously.
    await nextTurn();
    if (this.#failure === undefined) return;
    if (this.#failure.code === "EPIPE") throw new OutputClosed();
    const message = `standard output cannot be written: ${this.#failure.message}`;
    throw new CommandError(ExitStatus.failed, message, this.#failure.code);
  }

  #write(bytes: Uint8Array): void {
    if (this.#failure !== undefined) return;
    if (process.stdout instanceof Socket) {
      process.stdout.write(bytes);
      return;
    }
    // Node's stdout stream for files treats a partial write as complete when the disk is nearly full.
    try {
      for (let written = 0; written < bytes.length;) written += writeSync(STDOUT, bytes, written);
    } catch (error) {
      if (!(error instanceof Error)) throw error;
      this.#failure = error;
    }
  }
}

/** Returns one line of JSON. A `bigint` becomes a decimal string, as in the services' JSON, because a number would lose precision. */
export function toJsonLine(value: unknown): string {
  return JSON.stringify(value, (_key, inner: unknown) =>
    typeof inner === "bigint" ? inner.toString() : inner,
  );
}

/** Formats a table with two spaces between columns. Columns named in `right` are right-aligned. */
export function formatTable(
  heading: readonly string[],
  rows: readonly (readonly string[])[],
  right: ReadonlySet<string> = new Set(),
): string[] {
  const widths = heading.map((name, column) =>
    Math.max(name.length, ...rows.map((row) => (row[column] ?? "").length)),
  );
  return [heading, ...rows].map((row) =>
    heading
      .map((name, column) => {
        const cell = row[column] ?? "";
        const width = widths[column] ?? 0;
        return right.has(name) ? cell.padStart(width) : cell.padEnd(width);
      })
      .join("  ")
      .trimEnd(),
  );
}
