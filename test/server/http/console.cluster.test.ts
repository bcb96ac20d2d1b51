// Tests what browsers get from a node's HTTP address, and that cross-site pages are rejected.

import { createClient } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-node";
import { describe, expect, onTestFinished, test } from "vitest";
import { AccessService } from "../../../src/gen/raftnode/access_pb.js";
import type { ConsoleMode } from "../../../src/server/http/console-files.js";
import { TestCluster } from "../../store/cluster.js";

async function start(mode?: ConsoleMode): Promise<string> {
  const overrides = { http: "127.0.0.1:0", console: mode };
  const cluster = await TestCluster.start(onTestFinished, 1, { overrides });
  await cluster.leader();
  return `http://127.0.0.1:${cluster.node(1n).httpAddress?.port}`;
}

describe("the console", () => {
  test("loads no external resources and fits in 150 kB", async () => {
    const url = await start();
    const page = await fetch(url);
    expect(page.headers.get("content-security-policy")).toContain("default-src 'none'; script-src 'self'");
    const html = await page.text();
    const files = [...html.matchAll(/(?:src|href)="([^"]+)"/g)].map(([, path = ""]) => path);
    expect(files).toEqual(["console/icon.svg", "console/main.css", "console/main.js"]);
    const types = [page.headers.get("content-type")];
    let bytes = html.length;
    for (const file of files) {
      const response = await fetch(`${url}/${file}`, { headers: { "accept-encoding": "gzip" } });
      expect(response.status).toBe(200);
      types.push(response.headers.get("content-type"));
      bytes += Number(response.headers.get("content-length"));
      const known = await fetch(`${url}/${file}`, {
        headers: { "if-none-match": response.headers.get("etag") ?? "" },
      });
      expect(known.status).toBe(304);
    }
    const licenses = await fetch(`${url}/console/licenses.txt`);
    expect([...types, licenses.headers.get("content-type")]).toEqual([
      "text/html; charset=utf-8",
      "image/svg+xml",
      "text/css; charset=utf-8",
      "text/javascript; charset=utf-8",
      "text/plain; charset=utf-8",
    ]);
    expect(bytes).toBeLessThan(150_000);
  });

  test("redirects /playground to /playground/", async () => {
    const page = await fetch(`${await start()}/playground`);
    expect(new URL(page.url).pathname).toBe("/playground/");
    expect(await page.text()).toContain("Raft playground");
  });

  test("marks its page as read-only in read-only mode", async () => {
    expect(await (await fetch(await start("read-only"))).text()).toContain('data-mode="read-only"');
  });

  test("can be turned off without affecting the probes", async () => {
    const url = await start("off");
    expect((await fetch(url)).status).toBe(404);
    expect((await fetch(`${url}/console/main.js`)).status).toBe(404);
    expect((await fetch(`${url}/livez`)).status).toBe(200);
  });

  test("serves no other files", async () => {
    const url = await start();
    for (const path of ["/console/..%2f..%2fpackage.json", "/console/main.tsx", "/index.js", "/console/"])
      expect((await fetch(`${url}${path}`)).status).toBe(404);
  });
});

test("cross-site writes are rejected unless they carry a token", async () => {
  const url = await start();
  const { host } = new URL(url);
  const set = async (headers: Record<string, string>) => {
    const body = JSON.stringify({ key: "a", value: "" });
    const response = await fetch(`${url}/raftnode.v1.KvService/Set`, {
      method: "POST",
      headers: { "content-type": "application/json", ...headers },
      body,
    });
    return response.status;
  };
  expect(await set({ origin: "http://elsewhere.example" })).toBe(403);
  expect(await set({ origin: "null" })).toBe(403);
  expect(await set({ "sec-fetch-site": "cross-site" })).toBe(403);
  expect(await set({ "sec-fetch-site": "same-site", origin: `http://${host}` })).toBe(403);
  expect(await set({ origin: "http://elsewhere.example", authorization: "Bearer x" })).toBe(200);
  expect(await set({ origin: `http://${host}` })).toBe(200);
  expect(await set({ "sec-fetch-site": "same-origin", origin: "http://behind-a-proxy.example" })).toBe(200);
  expect(await set({})).toBe(200);
});

test("WhoAmI reports every role when no token is required", async () => {
  const baseUrl = await start();
  const client = createClient(AccessService, createConnectTransport({ baseUrl, httpVersion: "1.1" }));
  const { tokenName, roles, readOnly } = await client.whoAmI({});
  expect({ tokenName, roles, readOnly }).toEqual({
    tokenName: "",
    roles: ["client", "metrics", "admin", "peer"],
    readOnly: false,
  });
});
