// Checks that every reference to the manual leads to a page and a heading. Messages, remedies, alerts and comments name pages as plain
// text, so without this check, moving a section would send an operator to nothing in the middle of an outage.
// scripts/docs.mjs includes it. `node scripts/links.mjs` runs it alone, and needs no build.

import { existsSync } from "node:fs";
import { join, posix } from "node:path";
import { filesUnder, read, root } from "./checkout.mjs";

const CODE_FOLDERS = ["src", "proto", "deploy", "examples", "bench", "scripts", "test"];
const CODE_FILE = /(\.(tsx?|m?js|proto|yaml|json|toml|service)|Dockerfile)$/;
/** A page's path, alone or followed by `#anchor` or `, Heading`. The field `see` of a remedy is relative to the manual's folder. */
const NAMED_PAGE =
  /(?:(?<![\w/])(?<folder>docs|deploy)\/|\bsee: ")(?<page>[\w/-]+\.md)(?:#(?<anchor>[\w-]+)|, (?<words>[A-Z].*?)(?=[.,;:)"`]|$))?/gm;
const NAMED_DECISION = /\bdocs\/[\w/]*decisions\/\d{4}/g;

function pathsIn(folders) {
  return folders.flatMap(filesUnder).filter((path) => !path.includes("/._"));
}

/** Lists the pages of the manual, relative to the project root. */
export function pagePaths() {
  const inFolders = pathsIn(["docs", "deploy", "examples"]).filter((path) => path.endsWith(".md"));
  return ["README.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md", ...inFolders];
}

/** Returns the anchor that GitHub gives a heading. */
export function anchorOf(heading) {
  return heading
    .toLowerCase()
    .replace(/[^\p{L}\p{N} _-]/gu, "")
    .replaceAll(" ", "-");
}

/** Returns the anchors of the page at `path`. */
export function anchorsOf(path) {
  const headings = read(path)
    .replace(/^```[\s\S]*?^```/gm, "")
    .matchAll(/^#+ (.+)$/gm);
  return [...headings].map(([, heading]) => anchorOf(heading));
}

function linksIn(path) {
  return [...read(path).matchAll(/\]\(([^):#\s]*)(?:#([^)]*))?\)/g)].map(([, file, anchor]) => ({
    path,
    target: file === "" ? path : posix.join(posix.dirname(path), file),
    anchor,
  }));
}

function pagesNamedIn(path, pages) {
  const text = read(path);
  const named = [...text.matchAll(NAMED_PAGE)].map(
    ({ groups: { folder = "docs", page, anchor, words } }) => ({
      path,
      target: `${folder}/${page}`,
      anchor: words === undefined ? anchor : anchorOf(words),
    }),
  );
  // A decision is named by its number alone.
  const decisions = [...text.matchAll(NAMED_DECISION)].map(([start]) => ({
    path,
    target: pages.find((page) => page.startsWith(start)) ?? start,
  }));
  return [...named, ...decisions];
}

/** @returns {string[]} a sentence for each reference that leads nowhere */
export function brokenReferences() {
  const pages = pagePaths();
  const code = pathsIn(CODE_FOLDERS).filter((path) => CODE_FILE.test(path));
  const references = [
    ...[...pages, "bench/README.md"].flatMap(linksIn),
    ...code.flatMap((path) => pagesNamedIn(path, pages)),
  ];
  return references.flatMap(({ path, target, anchor }) => {
    if (!existsSync(join(root, target))) return `${path} refers to ${target}, which does not exist`;
    if (anchor === undefined || !target.endsWith(".md") || anchorsOf(target).includes(anchor)) return [];
    return `${path} refers to ${target}#${anchor}, but that page has no such heading`;
  });
}

if (import.meta.main) {
  const problems = brokenReferences();
  for (const problem of problems) console.error(problem);
  process.exitCode = problems.length === 0 ? 0 : 1;
}
