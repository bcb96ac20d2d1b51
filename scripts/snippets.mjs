// Type-checks the TypeScript and JavaScript snippets of the manual against the built package, in one run of the compiler.
// CONTRIBUTING.md describes the comment that marks a fragment.

import { execSync, spawnSync } from "node:child_process";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { basename, delimiter, dirname, join, posix } from "node:path";
import { parseSync, Visitor } from "oxc-parser";
import { API_PAGE } from "./api-page.mjs";
import { COMPILER, root } from "./checkout.mjs";
import { exportedNames } from "./exports.mjs";

const SNIPPET =
  /(?:<!-- (?<mark>fragment)\b:?(?<given>(?:(?!-->).)*)-->\s*|\/(?<example>[\w.-]+\.ts): npm run fix -->\n|\sas\s+`(?<file>[\w.-]+\.m?[jt]s)`[^\n]*\n\n)?^ *```(?<language>ts|typescript|js|javascript)\b[^\n]*\n(?<code>.*?)^ *```/dgms;

/** The input of `buf generate`, if a page tells its reader to save it. */
const PROTOBUF_FILE = /\sas\s+`(?<file>[\w./-]+\.proto|buf\.gen\.yaml)`[^\n]*\n\n```\w+\n(?<code>.*?)^```/gms;
const LINKED_FILE = /\[`(?<file>[\w./-]+\.m?[jt]s)`\]\((?<page>[\w./-]+\.md)/g;

const COMPILER_OPTIONS = {
  target: "es2023",
  lib: ["es2023", "esnext.disposable"],
  module: "nodenext",
  types: ["node"],
  strict: true,
  allowJs: true,
  checkJs: true,
  skipLibCheck: true,
  noEmit: true,
  allowImportingTsExtensions: true,
  paths: { "examples/*": ["../../examples/*"] },
};
/** The errors of `noImplicitAny`, which JavaScript is spared: it has no annotations. */
const IMPLICIT_ANY = /^TS70\d\d$/;

/**
 * @param {ReadonlyMap<string, string>} pages the text of each page, by its path
 * @returns {string[]} the errors, each with its page and line
 */
export function snippetErrors(pages) {
  // Inside the package, `raft-node` resolves through the `exports` of package.json, as it does for users.
  const scratch = mkdtempSync(join(root, "dist", "snippets-"));
  try {
    const fromPackage = [...exportedNames()].map(([name, [specifier]]) => [name, specifier]);
    for (const [path, text] of pages) {
      // Its code is declarations, and the examples of doc comments.
      if (path === API_PAGE) continue;
      for (const [name, code] of modulesOf(text, new Map(fromPackage))) save(join(scratch, path, name), code);
      generateMessages(text, join(scratch, path));
    }
    return compile(scratch);
  } finally {
    rmSync(scratch, { recursive: true, force: true });
  }
}

function save(path, text) {
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, text);
}

/** Runs `buf generate` on the page's files, so that its snippets can import the result. */
function generateMessages(text, folder) {
  const files = [...text.matchAll(PROTOBUF_FILE)].map(({ groups }) => groups);
  if (files.length === 0) return;
  for (const { file, code } of files) save(join(folder, file), code);
  const PATH = [join(root, "node_modules/.bin"), process.env.PATH].join(delimiter);
  execSync("buf generate", { cwd: folder, env: { ...process.env, PATH } });
}

/**
 * Turns each snippet of a page, and the code in the comment of each fragment, into a module with the line numbers of the page.
 * @param {Map<string, string>} scope the module from which a fragment gets each name
 */
function modulesOf(text, scope) {
  const modules = new Map();
  const add = (name, [start, end], isFragment) => {
    const code = text.slice(start, end);
    const { declared, used, exported } = namesOf(name, code);
    const missing = isFragment ? used.filter((word) => scope.has(word) && !declared.includes(word)) : [];
    const imports = missing.map((word) => `import { ${word} } from "${scope.get(word)}";`).join("");
    const exports = `export { ${declared.filter((word) => !exported.includes(word))} };`;
    modules.set(name, `${imports}${text.slice(0, start).replace(/[^\n]/g, "")}${code}\n${exports}\n`);
    for (const word of declared) scope.set(word, `./${name.replace(/ts$/, "js")}`);
  };
  for (const { groups, indices, index } of text.matchAll(SNIPPET)) {
    const isFragment = groups.mark !== undefined;
    if (isFragment) add(`${index}-given.ts`, indices.groups.given, true);
    add(groups.file ?? groups.example ?? `${index}.${groups.language[0]}s`, indices.groups.code, isFragment);
  }
  // A page can continue with a file of another page, or with a copy of that file in a subfolder.
  for (const { groups } of text.matchAll(LINKED_FILE)) {
    const original = posix.join("..", groups.page, basename(groups.file));
    const up = "../".repeat(groups.file.split("/").length - 1);
    modules.set(groups.file, `export * from "${up}${original}";`);
  }
  // A page can tell its reader to copy a file.
  for (const [, from, to] of text.matchAll(/`cp (\S+) (\S+)`/g)) {
    if (modules.has(from)) modules.set(to, modules.get(from));
  }
  return modules;
}

/** Returns the names that a module declares or imports at its top level, those that it exports, and all that it mentions. */
function namesOf(name, code) {
  const { program, module } = parseSync(name, code);
  const used = new Set();
  new Visitor({ Identifier: (node) => used.add(node.name) }).visit(program);
  return {
    declared: program.body.flatMap(boundBy),
    exported: module.staticExports.flatMap(({ entries }) => entries.map(({ exportName }) => exportName.name)),
    used: [...used],
  };
}

/** Returns the names that a statement or a pattern declares. */
function boundBy(node) {
  if (!node) return [];
  if (node.type === "Identifier") return [node.name];
  if (node.type === "AssignmentPattern") return boundBy(node.left);
  if (node.type === "RestElement") return boundBy(node.argument);
  const { id, local, value, declaration, declarations, specifiers, properties, elements } = node;
  return [id ?? local ?? value ?? declaration ?? declarations ?? specifiers ?? properties ?? elements]
    .flat()
    .flatMap(boundBy);
}

function compile(folder) {
  writeFileSync(join(folder, "tsconfig.json"), JSON.stringify({ compilerOptions: COMPILER_OPTIONS }));
  const { status, stdout, stderr } = spawnSync(process.execPath, [COMPILER, "--pretty", "false"], {
    cwd: folder,
    encoding: "utf8",
  });
  if (status === 0) return [];
  // The lines that explain an error are indented.
  return `${stdout}${stderr}`.split(/\n(?=\S)/).flatMap((error) => {
    const [, page, ending, line, code, message] =
      /^(.+\.md)\/.+?\.m?([jt]s)\((\d+),\d+\): error (\w+): (.*)/s.exec(error) ?? [];
    if (page === undefined) return `the snippets cannot be compiled: ${error}`;
    return ending === "js" && IMPLICIT_ANY.test(code) ? [] : `${page}:${line}: ${code} ${message.trimEnd()}`;
  });
}
