// Loads a target with probes in its parser, and tells whether an input has taken a new path through them.

import { mkdirSync, readFileSync, rmSync } from "node:fs";
import { join, relative, sep } from "node:path";
import { pathToFileURL } from "node:url";
import { build } from "esbuild";
import { PROBE, withProbes } from "./probes.js";
import type { Target } from "./target.js";

/** Pairs of consecutive probes are hashed into this many counters. */
const EDGES = 1 << 14;

export class Coverage {
  /** The file and line of each probe. */
  readonly #places: string[] = [];
  readonly #reached = new Set<number>();
  readonly #counts = new Uint32Array(EDGES);
  /** The edges of the current input. */
  readonly #taken: number[] = [];
  /** For each edge, a bit for each power of two that its count has had. */
  readonly #magnitudes = new Uint32Array(EDGES);
  #previous = 0;

  /** @param files the sources that get probes. All paths are relative to `root` */
  async load(root: string, entry: string, files: readonly string[]): Promise<Target> {
    // Inside node_modules, the bundle can resolve its external packages.
    const folder = join(root, "node_modules", ".cache", "raft-node");
    const outfile = join(folder, `probed-${crypto.randomUUID()}.mjs`);
    mkdirSync(folder, { recursive: true });
    // The order in which esbuild loads files varies, and the numbers of the probes must not.
    const probed = new Map(files.map((file) => [file, this.#probed(root, file)]));
    await build({
      entryPoints: [join(root, entry)],
      outfile,
      bundle: true,
      packages: "external",
      tsconfigRaw: {},
      platform: "node",
      format: "esm",
      banner: { js: `const { ${PROBE} } = globalThis;` },
      plugins: [
        {
          name: "probes",
          setup: ({ onLoad }) =>
            onLoad({ filter: /\.ts$/ }, ({ path }) => {
              const contents = probed.get(relative(root, path).replaceAll(sep, "/"));
              return contents === undefined ? undefined : { contents, loader: "ts" };
            }),
        },
      ],
    });
    Reflect.set(globalThis, PROBE, this.#hit);
    try {
      const { target }: { readonly target: Target } = await import(pathToFileURL(outfile).href);
      return target;
    } finally {
      Reflect.deleteProperty(globalThis, PROBE);
      rmSync(outfile);
    }
  }

  get probes(): number {
    return this.#places.length;
  }

  /** The places of the probes that no input has reached. */
  get missed(): string[] {
    return this.#places.filter((_, probe) => !this.#reached.has(probe));
  }

  /** Ends an input. Returns whether it has taken an edge that none before it has, or much more or less often. */
  takeIsNew(): boolean {
    let isNew = false;
    for (const edge of this.#taken.splice(0)) {
      const magnitude = 1 << Math.clz32(this.#counts[edge] ?? 0);
      const known = this.#magnitudes[edge] ?? 0;
      isNew ||= (known & magnitude) === 0;
      this.#magnitudes[edge] = known | magnitude;
      this.#counts[edge] = 0;
    }
    this.#previous = 0;
    return isNew;
  }

  #probed(root: string, file: string): string {
    const source = readFileSync(join(root, file), "utf8");
    return withProbes(file, source, (line) => this.#places.push(`${file}:${line}`) - 1);
  }

  readonly #hit = (probe: number): void => {
    const edge = (this.#previous * 613 + probe) % EDGES;
    const count = this.#counts[edge] ?? 0;
    if (count === 0) this.#taken.push(edge);
    this.#counts[edge] = count + 1;
    this.#reached.add(probe);
    this.#previous = probe;
  };
}
