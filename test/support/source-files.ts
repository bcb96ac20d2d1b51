// Reads the project's own source files for the tests that check its conventions.

import { existsSync, readdirSync, readFileSync } from "node:fs";
import { dirname, join, relative, resolve, sep } from "node:path";
import { fileURLToPath } from "node:url";
import { type ParseResult, parseSync, type Span, Visitor } from "oxc-parser";
import { isDesktopFile } from "../../src/util/desktop-files.js";

export const PROJECT_ROOT = resolve(dirname(fileURLToPath(import.meta.url)), "..", "..");

/** Folders with generated or installed files. */
const NOT_OURS = new Set(["node_modules", "dist", "data", "coverage", "reports", ".git"]);

export interface ImportedModule {
  /** The specifier as it is written in the import. */
  readonly specifier: string;
  /** Path of the imported file from the project's root, or undefined for a package or a built-in module. */
  readonly file: string | undefined;
  /** `type` vanishes when compiled: `import type`, `export type`. `started` is a file that runs as a thread or process. */
  readonly kind: "value" | "type" | "started";
}

export interface SourceFile {
  /** The path from the project's root, with forward slashes. */
  readonly path: string;
  readonly text: string;
  /** The text with comments and literals blanked out, line for line. */
  readonly code: string;
  readonly imports: readonly ImportedModule[];
}

/** Every file under a folder of the project, sorted, from the root with forward slashes. */
export function filesUnder(folder: string): string[] {
  const start = join(PROJECT_ROOT, folder);
  if (!existsSync(start)) return [];
  const found: string[] = [];
  for (const entry of readdirSync(start, { withFileTypes: true })) {
    if (NOT_OURS.has(entry.name) || isDesktopFile(entry.name)) continue;
    const path = relative(PROJECT_ROOT, join(start, entry.name)).split(sep).join("/");
    if (entry.isDirectory()) found.push(...filesUnder(path));
    else if (entry.isFile()) found.push(path);
  }
  return found.sort();
}

export function readText(path: string): string {
  return readFileSync(join(PROJECT_ROOT, path), "utf8");
}

/** Reads and parses the source files under the folders. */
export function sourceFiles(...folders: string[]): SourceFile[] {
  return folders
    .flatMap((folder) => filesUnder(folder))
    .filter((path) => /\.m?[tj]sx?$/.test(path) && !path.endsWith(".d.mts"))
    .map((path) => parseFile(path, readText(path)));
}

function parseFile(path: string, text: string): SourceFile {
  const parsed = parseSync(path, text);
  const { staticImports, staticExports, dynamicImports } = parsed.module;
  const imports: ImportedModule[] = [];
  const add = (specifier: string | undefined, kind: ImportedModule["kind"]): void => {
    if (specifier !== undefined) imports.push({ specifier, file: fileOf(path, specifier), kind });
  };
  // `import { type A }` still loads the module, so only the statement's own keyword counts.
  const kindOf = ({ start, end }: Span): "type" | "value" =>
    /^(import|export) type /.test(text.slice(start, end)) ? "type" : "value";
  for (const statement of staticImports) add(statement.moduleRequest.value, kindOf(statement));
  for (const statement of staticExports) add(statement.entries[0]?.moduleRequest?.value, kindOf(statement));
  for (const { moduleRequest } of dynamicImports) {
    add(/^"(.+)"$/.exec(text.slice(moduleRequest.start, moduleRequest.end))?.[1], "value");
  }
  for (const [, script] of text.matchAll(/new URL\(\s*"(\.[^"]+\.js)",\s*import\.meta\.url/g))
    add(script, "started");
  let code: string | undefined;
  return {
    path,
    text,
    imports,
    // Lazy, because loading the syntax tree costs far more than the list of imports.
    get code() {
      code ??= codeOf(text, parsed);
      return code;
    },
  };
}

function fileOf(from: string, specifier: string): string | undefined {
  if (!specifier.startsWith(".")) return undefined;
  const target = join(dirname(from), specifier).split(sep).join("/");
  const sources = [".ts", ".tsx"].map((ending) => target.replace(/\.js$/, ending));
  const found = [...sources, target.replace(/\.mjs$/, ".mts")].find((path) =>
    existsSync(join(PROJECT_ROOT, path)),
  );
  return found ?? target;
}

function codeOf(text: string, { comments, program }: ParseResult): string {
  const spans: Span[] = [...comments];
  const add = (span: Span): void => void spans.push(span);
  new Visitor({ Literal: add, TemplateElement: add, JSXText: add }).visit(program);
  let code = "";
  for (const { start, end } of spans.sort((a, b) => a.start - b.start)) {
    code += text.slice(code.length, start);
    code += text.slice(code.length, end).replaceAll(/[^\n]/g, " ");
  }
  return code + text.slice(code.length);
}
