// Enforces rules that no linter checks: import directions, what the core may use, and leftovers. A failure lists every offender
// and says how to fix it.

import { describe, expect, test } from "vitest";
import {
  filesUnder,
  type ImportedModule,
  readText,
  type SourceFile,
  sourceFiles,
} from "./support/source-files.js";

/** The other parts that each part of src/ may import. */
const LAYERS: Readonly<Record<string, readonly string[]>> = {
  gen: [],
  util: [],
  core: ["gen"],
  node: ["core", "gen", "util"],
  routing: ["node", "core", "util"],
  storage: ["node", "core", "gen", "util"],
  rpc: ["node", "gen", "util"],
  transport: ["rpc", "node", "core", "gen", "util"],
  services: ["routing", "node", "core", "gen", "util", "machine"],
  machine: ["storage", "routing", "node", "core", "gen", "util"],
  embed: [
    "client",
    "machine",
    "storage",
    "transport",
    "rpc",
    "services",
    "routing",
    "node",
    "core",
    "gen",
    "util",
  ],
  admin: ["client", "embed", "storage", "services", "routing", "node", "core", "gen", "util"],
  backup: [
    "client",
    "placement",
    "admin",
    "embed",
    "machine",
    "storage",
    "services",
    "routing",
    "node",
    "core",
    "gen",
    "util",
  ],
  placement: [
    "client",
    "admin",
    "embed",
    "machine",
    "storage",
    "transport",
    "rpc",
    "services",
    "routing",
    "node",
    "core",
    "gen",
    "util",
  ],
  cli: [
    "client",
    "backup",
    "admin",
    "placement",
    "embed",
    "machine",
    "storage",
    "transport",
    "rpc",
    "services",
    "routing",
    "node",
    "core",
    "gen",
    "util",
  ],
  testing: ["backup", "embed", "placement", "machine", "storage", "routing", "node", "core", "gen", "util"],
  console: ["admin", "gen", "util"],
  playground: ["console", "core", "gen", "util"],
  client: ["transport", "rpc", "services", "routing", "node", "core", "gen", "util"],
  deprecated: ["advanced", "client", "storage", "services", "routing", "node", "core"],
  index: [
    "deprecated",
    "client",
    "backup",
    "admin",
    "placement",
    "embed",
    "machine",
    "services",
    "routing",
    "node",
    "core",
  ],
  advanced: [
    "client",
    "backup",
    "admin",
    "placement",
    "embed",
    "machine",
    "storage",
    "transport",
    "rpc",
    "services",
    "routing",
    "node",
    "core",
    "gen",
    "util",
  ],
};

/** The layers inside src/server, from the bottom up. */
const EMBED_LAYERS = ["process", "group", "host"];

/** The only runtime files that storage, rpc and transport may import, so that a simulator can supply its own ports. */
const PORTS = new Set(["src/raft/runtime/ports.ts", "src/raft/runtime/errors.ts"]);

/** Packages that only some parts may import. Unlisted packages are allowed everywhere above the core. */
const PACKAGE_HOMES: Readonly<Record<string, readonly string[]>> = {
  "@bufbuild/protobuf": Object.keys(LAYERS),
  "@connectrpc/connect": [
    "transport",
    "rpc",
    "services",
    "embed",
    "admin",
    "placement",
    "client",
    "backup",
    "cli",
  ],
  "@connectrpc/connect-node": ["transport", "rpc", "services", "client", "embed", "placement", "cli"],
  lmdb: ["storage", "machine", "placement", "backup"],
  "p-queue": ["node", "transport", "rpc", "placement", "client"],
  commander: ["cli"],
};

/** Parts that run in a browser. They are bundled, so their packages are not runtime dependencies. */
const PAGES: readonly string[] = ["console", "playground"];

/** The files that package.json exports or runs. */
const ENTRY_POINTS = [
  "src/index.ts",
  "src/raft/core/index.ts",
  "src/client.ts",
  "src/client/cluster/browser.ts",
  "src/advanced.ts",
  "src/testing.ts",
  "src/cli/main.ts",
  ...PAGES.map((page) => `src/${page}/main.tsx`),
];

const src = sourceFiles("src");
const written = src.filter((file) => !file.path.startsWith("src/gen/"));
const ours = [...written, ...sourceFiles("test", "bench", "examples", "scripts")];

describe("imports", () => {
  test("imports only go down the layers", () => {
    const wrong = src.flatMap((file) =>
      file.imports.flatMap((imported) => {
        const from = partOf(file.path);
        const to = imported.file === undefined ? undefined : partOf(imported.file);
        if (to === undefined || to === from) return [];
        if (LAYERS[from]?.includes(to) === true) return [];
        return [`${file.path} imports ${imported.file}: ${from} may import ${list(LAYERS[from])}`];
      }),
    );
    expect(wrong, "move the code to a lower layer, or pass it in as a parameter").toEqual([]);
  });

  test("imports between the folders of src/server only go down", () => {
    const layerOf = (path = ""): number =>
      EMBED_LAYERS.findIndex((name) => path.startsWith(`src/server/${name}/`));
    const wrong = src
      .filter(({ path }) => layerOf(path) >= 0)
      .flatMap(({ path, imports }) =>
        imports
          .filter(({ file }) => layerOf(file) > layerOf(path))
          .map(({ file }) => `${path} imports ${file}`),
      );
    expect(wrong, `the order is ${list(EMBED_LAYERS)}`).toEqual([]);
  });

  test("storage, rpc and transport import only types of the runtime's ports and errors", () => {
    const wrong = src
      .filter((file) => ["storage", "rpc", "transport"].includes(partOf(file.path)))
      .flatMap((file) =>
        file.imports
          .filter((imported) => imported.file?.startsWith("src/raft/runtime/"))
          .filter((imported) => imported.kind !== "type" || !PORTS.has(imported.file ?? ""))
          .map(
            (imported) =>
              `${file.path} imports ${imported.file}${imported.kind === "type" ? "" : " as a value"}`,
          ),
      );
    expect(wrong, `only \`import type\` of ${list([...PORTS])} is allowed`).toEqual([]);
  });

  test("the client reaches nothing of a node's process or storage, even indirectly", () => {
    const client = src.map(({ path }) => path).filter((path) => partOf(path) === "client");
    const wrong = [...reachableFrom(client, src)].filter((path) =>
      ["embed", "storage"].includes(partOf(path)),
    );
    expect(wrong, "move what the client needs into src/client or src/util").toEqual([]);
  });

  test("imports name existing files by their runtime extension", () => {
    const files = new Set([...filesUnder("src"), ...filesUnder("test"), ...filesUnder("scripts")]);
    const wrong = src.flatMap((file) =>
      file.imports
        .filter((imported) => imported.file !== undefined)
        .filter((imported) => !/\.(js|css)$/.test(imported.specifier) || !files.has(imported.file ?? ""))
        .map((imported) => `${file.path} imports ${imported.specifier}`),
    );
    expect(wrong).toEqual([]);
  });

  test("imported packages are declared dependencies, used only in the allowed parts", () => {
    const manifest: unknown = JSON.parse(readText("package.json"));
    const kinds = ["dependencies", "peerDependencies"] as const;
    const declared = new Set(kinds.flatMap((kind) => Object.keys(dependenciesOf(manifest, kind))));
    const bundled = new Set([...declared, ...Object.keys(dependenciesOf(manifest, "devDependencies"))]);
    const wrong = src.flatMap((file) =>
      packagesOf(file).flatMap((name) => {
        if (PAGES.includes(partOf(file.path)) && bundled.has(name)) return [];
        if (!declared.has(name)) return [`${file.path} needs ${name}, which package.json does not depend on`];
        const homes = PACKAGE_HOMES[name];
        if (homes === undefined || homes.includes(partOf(file.path))) return [];
        return [`${file.path} names ${name}, which belongs to ${list(homes)}`];
      }),
    );
    expect(wrong).toEqual([]);
  });

  // Type-only imports are ignored: they are erased at compile time, so they can neither leave a module half initialised nor force
  // two files to load together. Files that are started as a process load separately anyway. The layering test above covers both.
  test("there are no import cycles", () => {
    expect(findCycles(src), "move what both sides need into a file of its own").toEqual([]);
  });

  test("every source file is reachable from an entry point", () => {
    const reached = reachableFrom(ENTRY_POINTS, src);
    const orphans = written.map((file) => file.path).filter((path) => !reached.has(path));
    expect(orphans, `nothing leads from ${list(ENTRY_POINTS)} to these files: use or remove them`).toEqual(
      [],
    );
  });

  test("every test helper is used", () => {
    const tests = sourceFiles("test", "bench", "examples");
    const starts = tests.map((file) => file.path).filter((path) => !path.startsWith("test/support/"));
    const reached = reachableFrom(starts, tests);
    const orphans = tests.map((file) => file.path).filter((path) => !reached.has(path));
    expect(orphans, "no test uses these helpers: use or remove them").toEqual([]);
  });
});

describe("src/raft/core", () => {
  const BANNED: readonly (readonly [RegExp, string])[] = [
    [/\b(async|await|Promise)\b/g, "is asynchronous: the core must be synchronous"],
    [/\b(setTimeout|setInterval|setImmediate|queueMicrotask)\b/g, "uses a timer: time is tick()"],
    [/\b(Date|performance)\b(?=\s*[.(])/g, "reads a clock: time is tick()"],
    [/\bMath\.random\b|\bcrypto\b/g, "uses randomness: use config.randomInt"],
    [/(?<![.\w])(process|console|globalThis|Buffer|require|fetch)\s*[.([]/g, "uses a host global"],
  ];

  test("uses no clock, randomness, I/O or async code", () => {
    const wrong = src
      .filter((file) => file.path.startsWith("src/raft/core/"))
      .flatMap((file) => [
        ...BANNED.flatMap(([pattern, why]) => hits(file, file.code, pattern).map((hit) => `${hit}: ${why}`)),
        ...packagesOf(file)
          .filter((name) => name !== "@bufbuild/protobuf")
          .map((name) => `${file.path} needs ${name}: the core runs in a browser`),
        ...file.imports
          .filter((imported) => imported.specifier.startsWith("node:"))
          .map((imported) => `${file.path} needs ${imported.specifier}: the core runs in a browser`),
      ]);
    expect(wrong).toEqual([]);
  });
});

describe("source files", () => {
  test("no file bypasses the type checker or the linter", () => {
    const pragmas = new RegExp(`${"@ts"}-(ignore|expect-error|nocheck)|${"biome"}-ignore`, "g");
    const wrong = ours.flatMap((file) => [
      ...(file.text.includes("as unknown") ? hits(file, file.code, /\bas\s+unknown\s+as\b/g) : []),
      ...hits(file, file.text, pragmas),
    ]);
    expect(wrong, "narrow with a check, or describe the type").toEqual([]);
  });

  test("no file contains a machine-specific path", () => {
    const machinePath = new RegExp(
      `(?<![\\w.~-])/(${["wo" + "rk", "fa" + "rm", "ro" + "ot", "ho" + "me"].join("|")})/\\w`,
      "g",
    );
    const wrong = filesUnder("")
      .filter((path) => !/\.(png|jpg|mdb|bin)$/.test(path))
      .map((path) => ({ path, text: readText(path) }))
      .flatMap((file) => hits(file, file.text, machinePath));
    expect(wrong, "use a path relative to the project, or a temporary folder").toEqual([]);
  });
});

describe("package-lock.json", () => {
  const packages = lockedPackages(JSON.parse(readText("package-lock.json")));

  test("records no download URLs, so that it installs from any registry", () => {
    const wrong = packages.filter(([, entry]) => "resolved" in entry).map(([name]) => name);
    expect(wrong, "keep omit-lockfile-registry-resolved=true in .npmrc and run `npm install` again").toEqual(
      [],
    );
  });

  // A platform-specific package may lack one, because not every registry has the packages of all platforms.
  test("records a checksum for every platform-independent package", () => {
    const wrong = packages
      .filter(([, entry]) => !("integrity" in entry) && !("optional" in entry && "os" in entry))
      .map(([name]) => name);
    expect(wrong).toEqual([]);
  });

  test("lists the optional packages of every platform, as `npm ci` requires", () => {
    const locked = new Set(packages.map(([name]) => name));
    const wrong = packages.flatMap(([name, entry]) =>
      Object.keys("optionalDependencies" in entry ? (entry.optionalDependencies ?? {}) : {})
        .filter((optional) => !locked.has(`node_modules/${optional}`))
        .map((optional) => `${name} may need ${optional}`),
    );
    expect(wrong, "add the entries: version, os, cpu, optional").toEqual([]);
  });
});

/** Returns the part of src/ that a file belongs to: its folder, or its own name at the top level. */
function partOf(path: string): string {
  return path.replace(/^src\//, "").replace(/\/.*$|\.tsx?$/, "");
}

function packagesOf(file: SourceFile): string[] {
  return file.imports
    .filter(({ file: own, specifier }) => own === undefined && !specifier.startsWith("node:"))
    .map(({ specifier }) =>
      specifier
        .split("/")
        .slice(0, specifier.startsWith("@") ? 2 : 1)
        .join("/"),
    );
}

function hits(file: { readonly path: string }, text: string, pattern: RegExp): string[] {
  return [...text.matchAll(pattern)].map((match) => {
    const line = text.slice(0, match.index).split("\n").length;
    return `${file.path}:${line} ${match[0].trim()}`;
  });
}

function list(names: readonly string[] | undefined): string {
  return names === undefined || names.length === 0 ? "nothing" : names.join(", ");
}

function reachableFrom(starts: readonly string[], files: readonly SourceFile[]): Set<string> {
  const byPath = new Map(files.map((file) => [file.path, file]));
  const reached = new Set<string>();
  const pending = [...starts];
  for (let path = pending.pop(); path !== undefined; path = pending.pop()) {
    if (reached.has(path)) continue;
    reached.add(path);
    for (const { file } of byPath.get(path)?.imports ?? []) if (file !== undefined) pending.push(file);
  }
  return reached;
}

/** Every cycle once, as `a -> b -> a`, found by depth-first search. */
function findCycles(files: readonly SourceFile[]): string[] {
  const edges = new Map(
    files.map((file) => [file.path, file.imports.filter(runs).map(({ file: to }) => to ?? "")]),
  );
  const done = new Set<string>();
  const cycles: string[] = [];
  const visit = (path: string, trail: readonly string[]): void => {
    const start = trail.indexOf(path);
    if (start >= 0) {
      cycles.push([...trail.slice(start), path].join(" -> "));
      return;
    }
    if (done.has(path)) return;
    for (const next of edges.get(path) ?? []) visit(next, [...trail, path]);
    done.add(path);
  };
  for (const path of edges.keys()) visit(path, []);
  return cycles;
}

function runs(imported: ImportedModule): boolean {
  return imported.file !== undefined && imported.kind === "value";
}

function dependenciesOf(
  manifest: unknown,
  kind: "dependencies" | "devDependencies" | "peerDependencies",
): object {
  if (!isRecord(manifest) || !isRecord(manifest[kind])) throw new Error(`package.json has no ${kind}`);
  return manifest[kind];
}

function lockedPackages(lock: unknown): [string, object][] {
  if (!isRecord(lock) || !isRecord(lock["packages"])) throw new Error("package-lock.json has no packages");
  return Object.entries(lock["packages"]).flatMap(([name, entry]) =>
    name === "" || !isRecord(entry) ? [] : [[name, entry] satisfies [string, object]],
  );
}

function isRecord(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null;
}
