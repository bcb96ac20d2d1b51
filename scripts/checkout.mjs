// The files of this checkout.

import { readdirSync, readFileSync } from "node:fs";
import { dirname, join, relative, resolve, sep } from "node:path";
import { fileURLToPath } from "node:url";

export const root = dirname(dirname(fileURLToPath(import.meta.url)));
export const COMPILER = join(root, "node_modules/typescript/bin/tsc");
export const VITEST = join(root, "node_modules/vitest/vitest.mjs");

export function read(path) {
  return readFileSync(join(root, path), "utf8");
}

/** Returns an absolute path relative to the checkout, with `/` on every platform. */
export function inProject(path) {
  return relative(root, path).split(sep).join("/");
}

/** Returns the files below a folder of the checkout, sorted and in the form of `inProject`. */
export function filesUnder(folder) {
  return readdirSync(resolve(root, folder), { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map((entry) => inProject(join(entry.parentPath, entry.name)))
    .sort();
}
