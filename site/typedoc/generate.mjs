// Generates the API reference into site/reference/, from the built declarations. TypeDoc needs the compiler API of TypeScript 6,
// which is why site/ has a compiler of its own.

import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { Application } from "typedoc";
import { ensureBuilt } from "../../scripts/ensure-built.mjs";
import { ENTRY_POINTS, exportedNames } from "../../scripts/exports.mjs";
import { CATEGORIES, tailor } from "./tailor.mjs";

const site = fileURLToPath(new URL("..", import.meta.url));
const input = join(site, ".vitepress/.temp-api");
const out = join(site, "reference");
const exported = exportedNames();

await ensureBuilt();
// All names form one module, so that each has one page.
mkdirSync(input, { recursive: true });
writeFileSync(join(input, "api.d.ts"), (await Promise.all([...exported].map(exportOf))).join(""));
const tsconfig = {
  extends: "../../../tsconfig.json",
  compilerOptions: { types: ["node"] },
  include: ["api.d.ts"],
};
writeFileSync(join(input, "tsconfig.json"), JSON.stringify(tsconfig));

const app = await Application.bootstrapWithPlugins({
  name: "API index",
  entryPoints: [join(input, "api.d.ts")],
  tsconfig: join(input, "tsconfig.json"),
  out,
  // The second plugin adds the types that signatures use, but that no entry point exports.
  plugin: ["typedoc-plugin-markdown", "typedoc-plugin-missing-exports"],
  placeInternalsInOwningModule: true,
  logLevel: "Warn",
  skipErrorChecking: true,
  validation: { notExported: false },
  readme: "none",
  disableSources: true,
  excludeExternals: true,
  excludeProtected: true,
  excludeTags: ["@generated", "@override"],
  categoryOrder: CATEGORIES,
  sort: ["required-first", "alphabetical"],
  entryFileName: "index",
  hidePageHeader: true,
  hideBreadcrumbs: true,
  expandObjects: true,
  expandParameters: true,
  sanitizeComments: true,
  indexFormat: "table",
  parametersFormat: "table",
  enumMembersFormat: "table",
});
const exportedPages = tailor(app, exported);
// The site looks up the page of each name here.
app.renderer.postRenderAsyncJobs.push(async ({ pages }) => {
  const paths = pages
    .filter(({ model }) => exportedPages.has(model))
    .map(({ model, url }) => [model.name, url]);
  writeFileSync(join(out, "pages.json"), JSON.stringify(Object.fromEntries(paths)));
});
const project = await app.convert();
if (project !== undefined) await app.generateOutputs(project);
if (project === undefined || app.logger.hasErrors()) process.exitCode = 1;

/** A class that is exported only as a type appears as an interface, without its constructor. */
async function exportOf([name, [specifier]]) {
  const module = `dist/${ENTRY_POINTS[specifier]}.js`;
  const keyword = name in (await import(`../../${module}`)) ? "export" : "export type";
  return `${keyword} { ${name} } from "../../../${module}";\n`;
}
