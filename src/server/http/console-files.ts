// Serves the built files of the console and the playground from dist/.

import { existsSync } from "node:fs";
import { readFile } from "node:fs/promises";
import { extname, join } from "node:path";
import { ownPackage } from "../package-files.js";
import type { WebFile, WebFiles } from "./web-files.js";

/** The values of `ConsoleMode`. */
export const CONSOLE_MODES = ["on", "read-only", "off"] as const;

/**
 * The mode of the web console.
 * - `on`: shows the data and offers the actions that the caller has permission for.
 * - `read-only`: offers no actions that change anything.
 * - `off`: the console is not served.
 */
export type ConsoleMode = (typeof CONSOLE_MODES)[number];

const TYPES: Readonly<Record<string, string>> = {
  css: "text/css; charset=utf-8",
  html: "text/html; charset=utf-8",
  js: "text/javascript; charset=utf-8",
  svg: "image/svg+xml",
  txt: "text/plain; charset=utf-8",
};
const FILE = /^\/(console|playground)\/([\w-]+\.(css|js|svg|txt))$/;
const PAGES: Readonly<Record<string, string>> = {
  "/": "console/index.html",
  "/playground/": "playground/index.html",
};

/** What the node runs: the built-in store, an application's state machine, or many groups. It selects the pages. */
type NodeKind = "store" | "embedded" | "groups";

/** Returns undefined if the console is off or was left out of a bundle. */
export function consoleFiles(kind: NodeKind, mode: ConsoleMode = "on"): WebFiles | undefined {
  const own = mode === "off" ? undefined : ownPackage();
  if (own === undefined) return undefined;
  return (path) => {
    // The page's relative URLs need the trailing slash.
    if (path === "/playground") return { location: "playground/" };
    const [, folder, name] = FILE.exec(path) ?? [];
    const file = PAGES[path] ?? (folder && `${folder}/${name}`);
    const built = file === undefined ? undefined : join(own.folder, "dist", file);
    return built !== undefined && existsSync(built) ? read(built, mode, kind) : undefined;
  };
}

async function read(file: string, mode: ConsoleMode, kind: NodeKind): Promise<WebFile> {
  const content = await readFile(file);
  const ending = extname(file).slice(1);
  const contentType = TYPES[ending] ?? "application/octet-stream";
  if (ending !== "html") return { contentType, content };
  const marks = `${mode === "on" ? "" : `data-mode="${mode}" `}${kind === "store" ? "" : `data-${kind} `}`;
  return { contentType, content: Buffer.from(content.toString("utf8").replace("<html ", `<html ${marks}`)) };
}
