// `npm run playground` builds the playground as a static site, and optionally serves it locally.

import { readFileSync, statSync } from "node:fs";
import { readFile } from "node:fs/promises";
import { createServer } from "node:http";
import { extname, join, relative, resolve } from "node:path";
import { parseArgs } from "node:util";
import { deflateRawSync } from "node:zlib";
import { root } from "./checkout.mjs";
import { buildPage } from "./pages.mjs";

const USAGE = "usage: npm run playground -- [--out DIR] [--serve] [--port PORT] [--story FILE]";
const TYPES = {
  ".html": "text/html; charset=utf-8",
  ".js": "text/javascript",
  ".css": "text/css",
  ".svg": "image/svg+xml",
};

function options() {
  try {
    const { values } = parseArgs({
      options: {
        out: { type: "string" },
        serve: { type: "boolean" },
        port: { type: "string" },
        story: { type: "string" },
      },
    });
    const port = Number(values.port ?? 0);
    if (!Number.isInteger(port) || port < 0 || port > 65_535)
      console.error(`--port must be a number up to 65535, got ${values.port}`);
    else if (
      values.story !== undefined &&
      statSync(values.story, { throwIfNoEntry: false })?.isFile() !== true
    )
      console.error(`file not found: ${values.story}`);
    else return { ...values, port };
  } catch (error) {
    console.error(`${error.message}\n${USAGE}`);
  }
  process.exit(2);
}

const { out, serve, port, story } = options();
const folder = resolve(out ?? join(root, "dist", "playground"));
await buildPage(root, "playground", folder);
console.log(`built ${relative(process.cwd(), folder) || folder}: put it on any web server`);
if (serve === true || port > 0 || story !== undefined) {
  const server = createServer(async ({ url }, response) => {
    const name = (url ?? "/").split("?", 1)[0].slice(1) || "index.html";
    const type = TYPES[extname(name)];
    // Serves only files directly in the folder, which has no subfolders.
    const body =
      /^[\w.-]+$/.test(name) && type ? await readFile(join(folder, name)).catch(() => undefined) : undefined;
    response.writeHead(body === undefined ? 404 : 200, { "content-type": type ?? "text/plain" }).end(body);
  });
  // Uses the same encoding as the page.
  const fragment =
    story === undefined ? "" : `#play=${deflateRawSync(readFileSync(story)).toString("base64url")}`;
  server.on("error", (error) => {
    console.error(`cannot listen on port ${port}: ${error.message}`);
    process.exitCode = 1;
  });
  server.listen(port, "127.0.0.1", () =>
    console.log(`open http://127.0.0.1:${server.address().port}/${fragment} (press Ctrl-C to stop)`),
  );
}
