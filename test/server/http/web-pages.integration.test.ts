// Tests the HTTP responses to browsers and probes: files that are read once and resent only when changed, and pages with
// restricted access. The tests start their own local server.

import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { expect, onTestFinished, test } from "vitest";
import { ServiceError } from "../../../src/raft/routing/errors.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import type { NodeHandler } from "../../../src/rpc/calls/node-handler.js";
import { operatorHandler } from "../../../src/server/http/operator-http.js";
import { type WebFile, webFileHandler } from "../../../src/server/http/web-files.js";
import { RecordingLogger } from "../../raft/transport/support/doubles.js";

/** Serves the handler, and returns a function that sends a request and returns its status, body and headers. */
async function serve(handler: NodeHandler) {
  const server = createServer(handler);
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  onTestFinished(() => {
    server.closeAllConnections();
    server.close();
  });
  const { port } = server.address() as AddressInfo;
  return async (path: string, method = "GET", headers: Record<string, string> = {}) => {
    const options = { method, headers, redirect: "manual" as const };
    const fetched = await fetch(`http://127.0.0.1:${port}${path}`, options);
    return { status: fetched.status, body: await fetched.text(), headers: fetched.headers };
  };
}

test("a file is read once for concurrent requests, and reread after a failure", async () => {
  const text = "<p>page</p>".repeat(100);
  let reads = 0;
  let isBroken = true;
  const read = async (): Promise<WebFile> => {
    reads += 1;
    if (isBroken) throw new Error("EIO");
    return { contentType: "text/html", content: Buffer.from(text) };
  };
  const files = (path: string) => {
    if (path === "/moved") return { location: "page" };
    return path === "/page" ? read() : undefined;
  };
  const next: NodeHandler = (_, response) => void response.end("next");
  const get = await serve(webFileHandler(files, next, SILENT));
  expect((await get("/page")).body).toBe("next");
  isBroken = false;
  reads = 0;
  const encodings = ["gzip", "identity", "gzip;q=1.0, br"];
  const responses = await Promise.all(
    encodings.map((encoding) => get("/page?a=1", "GET", { "accept-encoding": encoding })),
  );
  for (const [at, { status, body, headers }] of responses.entries()) {
    expect([status, body, headers.get("content-type")]).toEqual([200, text, "text/html"]);
    expect(headers.get("content-encoding")).toBe(encodings[at] === "identity" ? null : "gzip");
  }
  expect(Object.fromEntries(responses[0]?.headers ?? [])).toMatchObject({
    // Prevents clickjacking of the console's buttons.
    "content-security-policy": expect.stringContaining("frame-ancestors 'none'"),
    "x-content-type-options": "nosniff",
    // Otherwise browsers and proxies would keep the previous version's script, or serve gzip to clients that cannot read it.
    "cache-control": "no-cache",
    vary: "accept-encoding",
  });
  const etag = responses[0]?.headers.get("etag") ?? "";
  expect(await get("/page", "GET", { "if-none-match": etag })).toMatchObject({ status: 304, body: "" });
  expect(await get("/page", "GET", { "if-none-match": '"older"' })).toMatchObject({
    status: 200,
    body: text,
  });
  expect(await get("/page", "HEAD")).toMatchObject({ status: 200, body: "" });
  expect(reads).toBe(1);
  expect((await get("/page", "POST")).body).toBe("next");
  expect((await get("/other")).body).toBe("next");
  const moved = await get("/moved");
  expect([moved.status, moved.headers.get("location")]).toEqual([308, "page"]);
});

test("probes are public, pages need authorisation, and failures reveal no details", async () => {
  const logger = new RecordingLogger();
  let refusal: ServiceError | undefined;
  let alive = true;
  const ready = { ready: true, checks: [{ name: "running" as const, ok: true, detail: "fine" }] };
  const get = await serve(
    operatorHandler({
      logger,
      version: "1",
      authorize: () => refusal,
      readiness: {
        get alive() {
          return alive;
        },
        check: async () => ({ ...ready, ready: alive }),
      },
      status: () => ({ secret: "status" }),
      metrics: () => {
        throw new Error("secret");
      },
      probes: new Map([["/health", async () => ({ status: 200, contentType: "text/plain", body: "well" })]]),
    }),
  );
  const codes = async (method = "GET") => {
    const paths = ["/livez", "/readyz", "/health", "/status", "/metrics", "/nowhere"];
    return Promise.all(paths.map(async (path) => (await get(path, method)).status));
  };
  expect(await codes()).toEqual([200, 200, 200, 200, 500, 404]);
  expect((await get("/metrics")).body).not.toContain("secret");
  expect(logger.lines.map(({ level }) => level)).toEqual(["error", "error"]);
  expect((await get("/readyz")).headers.get("cache-control"), "a proxy must not cache it").toBe("no-store");
  alive = false;
  expect(await codes()).toEqual([503, 503, 200, 200, 500, 404]);
  expect((await get("/livez")).body).toBe("the node has failed: restart it\n");
  expect((await get("/readyz")).body).toBe("[+] running: fine\nnot ready\n");
  alive = true;
  expect((await get("/readyz?verbose")).body).toBe("[+] running: fine\nready\n");
  expect(await codes("POST")).toEqual([405, 405, 405, 405, 405, 404]);
  expect(await get("/status", "HEAD")).toMatchObject({ status: 200, body: "" });
  for (const [reason, status] of [["unauthenticated", 401] as const, ["permissionDenied", 403] as const]) {
    refusal = new ServiceError(reason, "not for you");
    expect(await codes()).toEqual([200, 200, 200, status, status, status]);
    const { body, headers } = await get("/status");
    expect(body).toBe("not for you\n");
    expect(headers.get("www-authenticate")).toBe(status === 401 ? "Bearer" : null);
  }
});
