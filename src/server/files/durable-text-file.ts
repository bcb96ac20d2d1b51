// A small text file that is replaced atomically: after a crash it holds an old text or the new one, never a part of one.

import { readFile } from "node:fs/promises";
import type { Logger } from "../../util/logger.js";
import { hasCode } from "../../util/thrown.js";
import { writeAndFlush, writeAtomically } from "./atomic-write.js";

export class DurableTextFile {
  #pending: (() => string) | undefined;
  #writing: Promise<void> | undefined;

  constructor(
    private readonly file: string,
    private readonly logger: Logger,
  ) {}

  /** Resolves with undefined if the file does not exist yet. */
  async read(): Promise<string | undefined> {
    try {
      return await readFile(this.file, "utf8");
    } catch (error) {
      if (hasCode(error, "ENOENT")) return undefined;
      throw error;
    }
  }

  /** Resolves when the text is durable. */
  write(text: string): Promise<void> {
    return writeAtomically(this.file, (temporary) => writeAndFlush(temporary, [text]));
  }

  /** Writes in the background, coalescing calls that arrive during a write. Failures are only logged. */
  writeSoon(text: () => string): void {
    this.#pending = text;
    this.#writing ??= this.#writePending().finally(() => {
      this.#writing = undefined;
    });
  }

  /** Resolves when background writes have finished. */
  async idle(): Promise<void> {
    await this.#writing;
  }

  async #writePending(): Promise<void> {
    while (this.#pending !== undefined) {
      const text = this.#pending;
      this.#pending = undefined;
      try {
        await this.write(text());
      } catch (error) {
        this.logger.warn(
          { file: this.file, error, needsAction: true },
          "a file could not be written; it is unchanged",
        );
      }
    }
  }
}
