// Serves the page from which a test calls nodes of another origin.

import { once } from "node:events";
import { createServer } from "node:http";
import { onTestFinished } from "vitest";
import { freePorts } from "../../../support/ports.js";

/** Returns the page's origin. */
export async function serveEmptyPage(): Promise<string> {
  const [port] = await freePorts(1);
  const server = createServer((_, response) => response.setHeader("content-type", "text/html").end("<p>"));
  await once(server.listen(port, "127.0.0.1"), "listening");
  onTestFinished(() => server.close().closeAllConnections());
  return `http://127.0.0.1:${port}`;
}
