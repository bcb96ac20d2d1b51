// Gives every file and folder that the manual links to a plain page under source/, so that the site needs no hosted repository.

import { mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { dirname, join, posix } from "node:path";

/**
 * @param {string} root the project root
 * @param {readonly string[]} pages the Markdown files that VitePress renders, relative to the root
 */
export function sourceLinks(root, pages) {
  const linked = new Set();
  return {
    /** A rule of markdown-it that points the links of one page at the pages of their files. */
    redirect({ tokens, env }) {
      const links = tokens
        .flatMap(({ children }) => children ?? [])
        .filter(({ type }) => type === "link_open");
      for (const link of links) {
        const [, file, anchor = ""] = /^([^:#]+)(#.*)?$/.exec(link.attrGet("href")) ?? [];
        if (file === undefined || file.startsWith("/")) continue;
        const folder = posix.dirname(env.relativePath);
        const path = posix.join(folder, file).replace(/\/$/, "");
        if (path === "README.md") link.attrSet("href", `/${anchor}`);
        if (pages.includes(path) || path.startsWith("reference/")) continue;
        linked.add(path);
        link.attrSet("href", posix.relative(folder, `source/${path}.html`));
        // VitePress's router leaves links with a target to the browser.
        link.attrSet("target", "_self");
      }
    },
    /** Writes the pages. A link to a missing file throws, which fails the build. */
    write(outDir) {
      for (const path of linked) writePage(root, path, outDir);
    },
  };
}

function writePage(root, path, outDir) {
  const source = join(root, path);
  const names = statSync(source).isDirectory() ? readdirSync(source) : undefined;
  for (const name of names ?? []) writePage(root, `${path}/${name}`, outDir);
  const linkTo = (name) =>
    `<a href="${encodeURI(`${posix.basename(path)}/${name}`)}.html">${escapeHtml(name)}</a>`;
  const body = names?.map(linkTo).join("\n") ?? escapeHtml(readFileSync(source, "utf8"));
  const page = join(outDir, "source", `${path}.html`);
  mkdirSync(dirname(page), { recursive: true });
  writeFileSync(
    page,
    `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<meta name="color-scheme" content="light dark">
<link rel="icon" href="data:,">
<title>${escapeHtml(path)}</title>
<body style="margin: 2rem; font: 1rem/1.5 system-ui; overflow-wrap: anywhere">
<h1 style="font-size: 1.25rem"><a href="${"../".repeat(path.split("/").length)}">raft-node</a> / ${escapeHtml(path)}</h1>
<pre style="white-space: pre-wrap">${body}</pre>
`,
  );
}

function escapeHtml(text) {
  return text.replaceAll("&", "&amp;").replaceAll("<", "&lt;");
}
