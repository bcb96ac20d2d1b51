// A small file that is reloaded when it changes while the node runs. It compares contents, because modification times are
// unreliable when a symbolic link is switched to another folder. Invalid contents are logged once and ignored.

import type { Clock, Logger } from "../../raft/runtime/ports.js";
import { messageOf } from "../../util/thrown.js";
import { Reloader } from "./reloader.js";
import { readTextFile } from "./text-file.js";

export interface WatchedFileOptions<T> {
  readonly path: string;
  /** The file's name in logs and messages, such as `token file`. */
  readonly what: string;
  /** @throws an Error whose message is written for operators */
  readonly parse: (text: string, path: string) => T;
  readonly onChange: (value: T) => void;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly intervalMs: number;
}

export class WatchedFile<T> {
  readonly #options: WatchedFileOptions<T>;
  readonly #reloader: Reloader;
  #text: string;
  #current: T;
  #refusal: string | undefined;
  #failures = 0;

  private constructor(options: WatchedFileOptions<T>, text: string, current: T) {
    this.#options = options;
    this.#text = text;
    this.#current = current;
    this.#reloader = new Reloader(options.clock, options.intervalMs, () => this.#reload());
  }

  /** @throws any error that `parse` throws, or the file system's error if the file cannot be read */
  static async open<T>(options: WatchedFileOptions<T>): Promise<WatchedFile<T>> {
    const text = await readTextFile(options.path, { isToml: true });
    return new WatchedFile(options, text, options.parse(text, options.path));
  }

  /** The last valid contents. */
  get current(): T {
    return this.#current;
  }

  /** Whether the file is currently invalid or unreadable. */
  get isFailing(): boolean {
    return this.#refusal !== undefined;
  }

  /** The number of rejected contents since the node started. */
  get failures(): number {
    return this.#failures;
  }

  /** Checks the file now. Resolves with true if it has new, valid contents. Never rejects. */
  reload(): Promise<boolean> {
    return this.#reloader.reload();
  }

  close(): void {
    this.#reloader.close();
  }

  async #reload(): Promise<boolean> {
    const { path, what, parse, onChange, logger } = this.#options;
    try {
      const text = await readTextFile(path, { isToml: true });
      if (text === this.#text) {
        this.#refusal = undefined;
        return false;
      }
      this.#current = parse(text, path);
      this.#text = text;
      this.#refusal = undefined;
      onChange(this.#current);
      logger.info({ file: path }, `the ${what} was reloaded`);
      return true;
    } catch (error) {
      const refusal = messageOf(error);
      if (refusal !== this.#refusal) {
        this.#failures += 1;
        logger.error({ error: refusal }, `the changed ${what} is invalid: its previous contents stay in use`);
      }
      this.#refusal = refusal;
      return false;
    }
  }
}
