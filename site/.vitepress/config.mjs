// Configures VitePress to build the repository's Markdown files, unchanged, into site/dist, together with the API reference and
// the playground.

import { readFileSync } from "node:fs";
import { join, posix } from "node:path";
import { fileURLToPath } from "node:url";
import { defineConfig } from "vitepress";
import { anchorOf, pagePaths } from "../../scripts/links.mjs";
import { buildPage } from "../../scripts/pages.mjs";
import { writeRedirects } from "./redirects.mjs";
import { dropNameSections, linkNames, referenceSidebar, searchable } from "./reference.mjs";
import { sourceLinks } from "./source-links.mjs";

const root = fileURLToPath(new URL("../..", import.meta.url));
const sources = sourceLinks(root, pagePaths());

export default defineConfig({
  title: "raft-node",
  description: "Raft for Node.js",
  head: [["link", { rel: "icon", href: "data:," }]],
  srcDir: root,
  srcExclude: ["!(docs|deploy|examples|site)/**/*.md", "site/!(reference)/**"],
  outDir: "dist",
  cacheDir: "node_modules/.cache",
  rewrites: placeOf,
  // Otherwise every page contains the list of all pages.
  metaChunk: true,
  markdown: {
    anchor: { slugify: anchorOf },
    // Braces are text, as on GitHub: they are neither attributes nor expressions of Vue.
    attrs: { disable: true },
    config(markdown) {
      markdown.renderer.rules.code_inline = (tokens, at) =>
        `<code v-pre>${markdown.utils.escapeHtml(tokens[at].content)}</code>`;
      markdown.core.ruler.before("block", "api-sections", dropNameSections);
      markdown.core.ruler.push("api-links", linkNames);
      markdown.core.ruler.push("source-links", sources.redirect);
    },
  },
  transformPageData({ relativePath, frontmatter }) {
    if (relativePath.startsWith("reference/")) frontmatter.pageClass = "reference";
  },
  themeConfig: {
    nav: [
      { text: "Manual", link: "/docs/README" },
      { text: "API", link: "/reference/", activeMatch: "^/reference/" },
      { text: "Command", link: "/docs/reference/command-reference" },
      { text: "Playground", link: "/playground/", target: "_self" },
      { text: "Changelog", link: "/CHANGELOG" },
    ],
    sidebar: { "/reference/": referenceSidebar(anchorOf), "/": sidebar() },
    outline: [2, 3],
    search: {
      provider: "local",
      options: {
        detailedView: true,
        _render: renderForSearch,
        // The API reference has ten times as many sections as the guides, and would hide them.
        miniSearch: {
          searchOptions: { boostDocument: (id) => (/(?<!\/docs)\/reference\//.test(id) ? 0.5 : 1) },
        },
      },
    },
  },
  vite: {
    plugins: [{ name: "find-vue", enforce: "pre", resolveId: findVue }],
    build: { chunkSizeWarningLimit: 2_000 },
  },
  async buildEnd({ outDir }) {
    sources.write(outDir);
    writeRedirects(outDir);
    await buildPage(root, "playground", join(outDir, "playground"));
  },
});

/** Returns the path of a Markdown file on the site. */
function placeOf(path) {
  return path === "README.md" ? "index.md" : path.replace(/^site\//, "");
}

function renderForSearch(source, env, markdown) {
  const relativePath = placeOf(env.relativePath);
  return markdown.render(searchable(source, relativePath), { ...env, relativePath });
}

/** The pages are outside site/, so Vite does not find Vue for them. Their server bundle runs inside it, where Node.js does. */
function findVue(id, _importer, { ssr }) {
  if (ssr && /^vue($|\/)/.test(id)) return { id, external: true };
  return id === "vue" ? join(root, "site/node_modules/vue/dist/vue.runtime.esm-bundler.js") : undefined;
}

/** Builds the sidebar from the lists of docs/README.md, so that the manual has one table of contents. */
function sidebar() {
  const [, ...parts] = readFileSync(join(root, "docs", "README.md"), "utf8").split(/^## /m);
  const sections = parts.map((part, at) => ({
    text: part.slice(0, part.indexOf("\n")),
    // VitePress opens the section of the current page.
    collapsed: at > 0,
    items: [...part.matchAll(/^- \[([^\]]+)\]\(([^)]+)\.md\)/gm)].map(([, text, path]) => ({
      text,
      link: posix.join("/docs", path),
    })),
  }));
  // The index cannot link to these pages, because the package leaves them out.
  const internals = sections.at(-1);
  internals.items.unshift(
    { text: "Architecture", link: "/docs/internals/architecture" },
    { text: "Automatic actions", link: "/docs/internals/automatic-actions" },
  );
  return sections;
}
