// Bundles the browser apps. Each folder of src/web/ with a page (`index.html`, `main.tsx`) becomes a self-contained folder of dist/
// with that page, `main.js` and `main.css`.

import { copyFileSync, existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { licenses } from "./licenses.mjs";

/** Folders of src/web/ that hold code for browsers. */
export const PAGES = ["console", "playground"];
/** Static assets, which are copied unchanged. */
const COPIED = /^[^.].*\.(html|svg)$/;

/** @param {string} root the project root */
export async function buildPages(root) {
  for (const name of PAGES) {
    if (existsSync(join(root, "src", "web", name, "index.html")))
      await buildPage(root, name, join(root, "dist", name));
  }
}

/**
 * @param {string} root the project root
 * @param {string} name the folder in src/web/
 * @param {string} to the output folder
 */
export async function buildPage(root, name, to) {
  const { build } = await import("esbuild");
  const from = join(root, "src", "web", name);
  mkdirSync(to, { recursive: true });
  const { metafile } = await build({
    absWorkingDir: root,
    entryPoints: [join(from, "main.tsx")],
    outdir: to,
    bundle: true,
    minify: true,
    format: "esm",
    platform: "browser",
    target: ["chrome123", "firefox120", "safari17.5"],
    tsconfig: "tsconfig.pages.json",
    define: name === "playground" ? { STORIES: JSON.stringify(stories(root)) } : {},
    legalComments: "none",
    metafile: true,
    logLevel: "error",
  });
  for (const file of readdirSync(from)) if (COPIED.test(file)) copyFileSync(join(from, file), join(to, file));
  writeFileSync(join(to, "licenses.txt"), licenses(root, Object.keys(metafile.inputs)));
}

/** Returns the scripts in test/raft/scenarios by name, without their expected output, because the page runs them itself. */
function stories(root) {
  const folder = join(root, "test", "raft", "scenarios");
  const names = readdirSync(folder).filter((name) => /^[^.].*\.txt$/.test(name));
  return Object.fromEntries(
    names.map((name) => [
      name.replace(".txt", ""),
      readFileSync(join(folder, name), "utf8").replaceAll(/^----\n(.+\n)*/gm, ""),
    ]),
  );
}
