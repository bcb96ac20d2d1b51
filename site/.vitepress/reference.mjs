// Connects the generated API reference with the rest of the site.

import { readFileSync } from "node:fs";
import { posix } from "node:path";
import { API_PAGE } from "../../scripts/api-page.mjs";

const read = (name) => readFileSync(new URL(`../reference/${name}`, import.meta.url), "utf8");
/** The page of each exported name, relative to the reference. */
const pages = new Map(Object.entries(JSON.parse(read("pages.json"))));

const REPEATED_HEADING = /^#+ (Parameters|Returns|Throws|Extends|Extended by|Implements|Example)\n/;

/** A rule of markdown-it that points links such as [`RawNode`](api.md#class-rawnode) at the page of that name. */
export function linkNames({ tokens, env }) {
  for (const children of tokens.map((token) => token.children ?? [])) {
    for (const [at, link] of children.entries()) {
      if (link.type !== "link_open" || children[at + 1].type !== "code_inline") continue;
      const [file] = link.attrGet("href").split("#");
      const target = file === "" ? env.relativePath : posix.join(posix.dirname(env.relativePath), file);
      if (target !== API_PAGE) continue;
      link.attrSet("href", `/reference/${pages.get(children[at + 1].content)}`);
    }
  }
}

/** A rule of markdown-it that drops the generated sections of the API page, because each name has a page on the site. */
export function dropNameSections(state) {
  if (state.env.relativePath === API_PAGE)
    state.src = state.src.replace(/^<!-- names: npm run fix -->.*/ms, "");
}

/** Lists the sections of the index. Every page contains the sidebar, so one with all names would multiply the size of the site. */
export function referenceSidebar(anchorOf) {
  const sections = [...read("index.md").matchAll(/^## (.+)$/gm)];
  return [
    { text: "API reference", link: "/docs/reference/api" },
    {
      text: "API index",
      items: sections.map(([, text]) => ({ text, link: `/reference/#${anchorOf(text)}` })),
    },
  ];
}

/** Leaves out of the search what every page of the reference repeats, and the types that are not exported. */
export function searchable(source, path) {
  if (!path.startsWith("reference/")) return source;
  if (![...pages.values()].includes(posix.relative("reference", path))) return "";
  const sections = source.replace(/^```.*?^```$|^> [^\n]*/gms, "").split(/^(?=#)/m);
  return sections.filter((section) => !REPEATED_HEADING.test(section)).join("");
}
