// Checks the docs against the program: links and anchors resolve, npm scripts exist, snippets compile, and every user-facing name is
// documented. `npm run check` calls it. With --write, it regenerates the tables, the references and the links on names.

import { existsSync, writeFileSync } from "node:fs";
import { extname, join, posix } from "node:path";
import { pathToFileURL } from "node:url";
import { API_PAGE, apiSections, guideNames, nameLinks, unexplainedNames } from "./api-page.mjs";
import { read, root } from "./checkout.mjs";
import { commandReference } from "./command-reference.mjs";
import { ensureBuilt } from "./ensure-built.mjs";
import { exportedNames } from "./exports.mjs";
import { anchorOf, brokenReferences, pagePaths } from "./links.mjs";
import { metricsReference } from "./metrics-reference.mjs";
import { snippetErrors } from "./snippets.mjs";

// scripts/last-release.mjs looks for it here, in every release.
export { pagePaths };

/** The generated tables, by the name in their markers. Each can be on any page. */
const TABLES = {
  metrics: () => metricsReference(root),
  remedies: remediesTable,
  commands,
  "examples/database/expiry.ts": listing,
  "examples/database/pages.ts": listing,
  "examples/database/registry.ts": listing,
  "examples/database/several-files/stock.ts": listing,
  "examples/database/several-files/tables.ts": listing,
  "examples/database/shards.ts": listing,
  "examples/database/tenants.ts": listing,
};
/** The only pages that may link to the repository's code. The package leaves them out, so no other page may link to them. */
const CODE_PAGES = ["docs/internals/architecture.md", "docs/internals/automatic-actions.md"];
const CODE = /^(?!test\/README\.md$)(src|test|scripts|api|bench)(\/|$)/;

function load(path) {
  return import(pathToFileURL(join(root, "dist", path)).href);
}

/** Returns the user-facing names that the docs must explain. */
async function namesToExplain() {
  const [errors, faults, ...files] = await Promise.all([
    load("protocol/connect-errors.js"),
    load("raft/storage/storage-fault.js"),
    ...["kv", "client", "admin", "metrics", "access"].map((name) => load(`gen/raftnode/${name}_pb.js`)),
  ]);
  const called = files.flatMap(Object.values).filter(({ kind }) => kind === "service");
  return [
    ...called.flatMap(({ name, methods }) => methods.map((method) => `${name}/${method.name}`)),
    ...Object.keys(errors.ERROR_TABLE),
    ...faults.STORAGE_FAULT_CODES,
  ];
}

function listing(path) {
  return `\`\`\`${extname(path).slice(1)}\n${read(path)}\`\`\``;
}

async function commands() {
  const [{ createProgram }, settings] = await Promise.all([
    load("cli/program.js"),
    load("cli/config/settings.js"),
  ]);
  return commandReference(createProgram(), settings);
}

async function remediesTable() {
  const { REMEDIES } = await load("raft/remedies/remedy.js");
  return Object.entries(REMEDIES)
    .map(([name, { when, see }]) => `- \`${name}\`: ${see === undefined ? when : `[${when}](../${see})`}`)
    .join("\n");
}

/** @returns {string | undefined} the page with the current table, or undefined if it has no such table */
function withTable(text, name, table) {
  const begins = `<!-- ${name}: npm run fix -->\n`;
  const start = text.indexOf(begins);
  const end = text.indexOf(`\n<!-- end of ${name} -->`, start);
  if (start < 0 || end < 0) return undefined;
  return text.slice(0, start + begins.length) + table + text.slice(end);
}

function misdirectedLinks(path, text, exported) {
  return [...text.matchAll(/\[([^[\]]*)\]\(([^):#\s]+)[^)]*\)/g)].flatMap(([, label, file]) => {
    const target = posix.join(posix.dirname(path), file);
    if ((CODE.test(target) || CODE_PAGES.includes(target)) && !CODE_PAGES.includes(path))
      return `${path} links to ${target}, which users do not have: link a name to ${API_PAGE}, or write the path as code`;
    if (target === API_PAGE && label.includes("`") && !exported.has(/^`(.+)`$/.exec(label)?.[1]))
      return `${path} links ${label} to ${API_PAGE}, but that is not one exported name`;
    return [];
  });
}

function missingFiles(path, text) {
  return [...text.matchAll(/`((?:src|test)\/[\w/.-]+\.tsx?)`/g)]
    .filter(([, file]) => !existsSync(join(root, file)))
    .map(([, file]) => `${path} mentions ${file}, which does not exist`);
}

function missingScripts(path, text) {
  const { scripts } = JSON.parse(read("package.json"));
  return [...text.matchAll(/npm run (\w[\w:-]*)/g)]
    .map(([, name]) => name)
    .filter((name) => scripts[name] === undefined)
    .map((name) => `${path} mentions npm run ${name}, which package.json does not define`);
}

/** Points each link on a name at that name's section of the API page. */
function withNameAnchors(path, text, sections) {
  return nameLinks(path, text)
    .filter(({ name }) => sections.has(name))
    .reduce(
      (page, { link, name, file }) =>
        page.replaceAll(link, `[\`${name}\`](${file}#${anchorOf(sections.get(name).heading)})`),
      text,
    );
}

/** Brings the generated parts of `pages` up to date, and returns those that were not. */
async function regenerate(pages) {
  const outdated = [];
  const update = (part, edit) => {
    for (const [path, text] of pages) {
      const wanted = edit(text, path) ?? text;
      if (wanted !== text) outdated.push({ path, part });
      pages.set(path, wanted);
    }
  };
  const linked = [...pages].flatMap(([path, text]) => nameLinks(path, text).map(({ name }) => name));
  const sections = await apiSections([
    ...linked,
    ...[...pages].flatMap(([path, text]) => guideNames(path, text)),
  ]);
  update("link on a name", (text, path) => withNameAnchors(path, text, sections));
  const names = () => [...sections.values()].map(({ text }) => text).join("\n\n");
  for (const [name, generate] of Object.entries({ ...TABLES, names })) {
    const table = await generate(name);
    if ([...pages.values()].every((text) => withTable(text, name, table) === undefined))
      throw new Error(`no page has the markers of the table of ${name}`);
    update(`table of ${name}`, (text) => withTable(text, name, table));
  }
  return outdated;
}

/** @returns {Promise<boolean>} whether all checks passed; problems are printed */
export async function checkDocs({ write = false } = {}) {
  await ensureBuilt();
  const pages = new Map(pagePaths().map((path) => [path, read(path)]));
  const problems = [];
  for (const { path, part } of await regenerate(pages)) {
    if (write) writeFileSync(join(root, path), pages.get(path));
    else problems.push(`${path} has an outdated ${part}: run npm run fix`);
  }
  const exported = exportedNames();
  for (const [path, text] of pages) {
    problems.push(...misdirectedLinks(path, text, exported));
    // The changelog may mention scripts and files that no longer exist.
    if (path !== "CHANGELOG.md") problems.push(...missingScripts(path, text), ...missingFiles(path, text));
  }
  problems.push(...unexplainedNames(pages), ...brokenReferences(), ...snippetErrors(pages));
  const guides = [...pages].filter(([path]) => path.startsWith("docs/") && path !== API_PAGE);
  for (const name of await namesToExplain())
    if (!guides.some(([, text]) => text.includes(`\`${name}\``)))
      problems.push(`no page under docs/ explains \`${name}\``);
  for (const problem of problems) console.error(problem);
  return problems.length === 0;
}

if (import.meta.main) {
  process.exitCode = (await checkDocs({ write: process.argv.includes("--write") })) ? 0 : 1;
}
