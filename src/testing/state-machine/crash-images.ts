// Copies a folder in the middle of a call, as `kill -9` would leave it.

import { mkdirSync, readdirSync, readFileSync, statSync, utimesSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { hasCode } from "../../util/thrown.js";
import { Stepper } from "./stepper.js";

/** The contents of each file by its relative path. A folder has none. */
export type CrashImage = ReadonlyMap<string, Buffer | undefined>;

const MAX_READINGS = 20;
const MAX_BYTES_PER_CALL = 2 ** 30;

export class CrashImages {
  readonly #stepper = new Stepper(() => this.#copy({ ifChanged: true }));
  #images: CrashImage[] = [];
  #latest: CrashImage = new Map();
  #bytes = 0;
  #failure: unknown;

  constructor(private readonly dir: string) {}

  /** Returns the contents that the folder has had during `call`. */
  async during(call: () => Promise<unknown>): Promise<readonly CrashImage[]> {
    [this.#images, this.#bytes] = [[], 0];
    await this.#stepper.run(call);
    return this.#images;
  }

  /** Returns undefined if the files do not come to rest. */
  now(): CrashImage | undefined {
    const image = this.#copy({ ifChanged: false });
    if (this.#failure !== undefined) throw this.#failure;
    return image;
  }

  close(): void {
    this.#stepper.close();
  }

  /** A database may write on another thread. Two equal readings in a row show that a copy does not mix two moments. */
  #copy({ ifChanged }: { ifChanged: boolean }): CrashImage | undefined {
    for (let attempt = 0; attempt < MAX_READINGS && this.#failure === undefined; attempt += 1) {
      try {
        if (ifChanged && attempt === 0 && !this.#hasChanged()) return undefined;
        const image = this.#read();
        if (!isDeepStrictEqual(image, this.#read())) continue;
        if (!isDeepStrictEqual(image, this.#latest)) this.#keep(image);
        return this.#latest;
      } catch (error) {
        if (!hasCode(error, "ENOENT")) this.#failure = error;
      }
    }
    return undefined;
  }

  #keep(image: CrashImage): void {
    for (const [name, bytes] of image)
      this.#bytes += bytes === this.#latest.get(name) ? 0 : (bytes?.length ?? 0);
    if (this.#bytes > MAX_BYTES_PER_CALL)
      throw new RangeError("the files are too large to copy: keep them small");
    this.#images.push(image);
    this.#latest = image;
  }

  #hasChanged(): boolean {
    const names = this.#names();
    return (
      names.length !== this.#latest.size || names.some((name) => statSync(join(this.dir, name)).mtimeMs !== 0)
    );
  }

  #read(): CrashImage {
    return new Map(this.#names().map((name) => [name, this.#contents(name)]));
  }

  #contents(name: string): Buffer | undefined {
    const path = join(this.dir, name);
    // File times are too coarse to tell two writes apart, but any write differs from the time 0.
    utimesSync(path, 0, 0);
    if (!statSync(path).isFile()) return undefined;
    const [bytes, known] = [readFileSync(path), this.#latest.get(name)];
    return known?.equals(bytes) ? known : bytes;
  }

  #names(): string[] {
    return readdirSync(this.dir, { recursive: true, encoding: "utf8" }).sort();
  }
}

export function writeImage(image: CrashImage, dir: string): void {
  for (const [name, bytes] of image) {
    if (bytes === undefined) mkdirSync(join(dir, name));
    else writeFileSync(join(dir, name), bytes);
  }
}
