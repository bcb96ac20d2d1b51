import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import type { Page } from "playwright-core";
import { expect, onTestFinished, test } from "vitest";
import { Permission_Type } from "../../../src/gen/etcd/auth_pb.js";
import { Auth } from "../../../src/gen/etcd/rpc_pb.js";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { readLocalToken } from "../../../src/server/security/local-token.js";
import { createToken, tokenLines } from "../../../src/server/services/access/access-tokens.js";
import { PlacementClient } from "../../../src/store/client/client.js";
import { startShop } from "../../database/client/shop.js";
import { createAuthority } from "../../raft/transport/support/certificates.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { hasBrowser, useBrowser } from "./support/browser.js";
import { startConsoles } from "./support/console-cluster.js";

const open = useBrowser();

async function logIn(page: Page, token: string): Promise<void> {
  await page.getByLabel("Token").fill(token);
  await page.getByRole("button", { name: "Log in" }).click();
}

const pagesOf = (page: Page) => page.getByRole("navigation").getByRole("link").allTextContents();

test.runIf(hasBrowser)("a token grants the pages of its roles and lasts for the session", async () => {
  const dir = temporaryFolder();
  const [admin, reader, watcher] = [
    createToken("boss", ["admin"]),
    createToken("reader", ["client"], { readOnly: true, prefixes: ["shop/"] }),
    createToken("watcher", ["client", "metrics"], { readOnly: true }),
  ];
  const tokensFile = join(dir, "tokens.toml");
  writeFileSync(tokensFile, [admin, reader, watcher].flatMap(tokenLines).join("\n"), { mode: 0o600 });
  const { url } = await startConsoles(onTestFinished, { nodes: 1, access: { tokensFile } });

  const page = await open(url(1n));
  await page.getByText("This node requires an access token.").waitFor();
  await logIn(page, "something-else");
  await page.getByText("Unknown access token").waitFor();
  await logIn(page, "pc_not-all-of-it…");
  await page.getByText("Invalid token").waitFor();
  await logIn(page, admin.token);
  await page.getByRole("row", { name: "Node 1" }).waitFor();
  expect(await pagesOf(page)).toEqual(["Cluster", "Keys", "Leases and locks", "Operate"]);
  expect(page.url()).not.toContain(admin.token);
  expect(await page.context().cookies()).toEqual([]);
  await page.reload();
  await page.getByRole("link", { name: "Operate" }).waitFor();
  await page.getByRole("button", { name: "Log out" }).click();
  await page.getByText("This node requires an access token.").waitFor();

  await logIn(page, reader.token);
  await page.getByText("No keys.").waitFor();
  expect(await pagesOf(page)).toEqual(["Keys"]);
  expect(await page.getByRole("button", { name: "New" }).count()).toBe(0);

  const other = await open(url(1n));
  await logIn(other, watcher.token);
  await other.getByRole("row", { name: "Node 1" }).waitFor();
  expect(await pagesOf(other)).toEqual(["Cluster", "Keys", "Leases and locks"]);
  await other.getByRole("link", { name: "Leases and locks" }).click();
  await other.getByText("No client holds a lock.").waitFor();
});

test.runIf(hasBrowser)("a token with many prefixes follows the changes below each of them", async () => {
  // There are more of them than a browser has connections, and two overlap.
  const prefixes = [..."abcdefg"].map((letter) => `${letter}/`);
  const worker = createToken("worker", ["client"], { prefixes: [...prefixes, "g/item"] });
  const tokensFile = join(temporaryFolder(), "tokens.toml");
  writeFileSync(tokensFile, tokenLines(worker).join("\n"), { mode: 0o600 });
  const { cluster, url } = await startConsoles(onTestFinished, { nodes: 1, access: { tokensFile } });
  const kv = createClient(KvService, createGrpcTransport({ baseUrl: `http://${cluster.address(1n)}` }));
  const call = { headers: { authorization: `Bearer ${worker.token}` } };
  const page = await open(url(1n));
  await logIn(page, worker.token);
  await page.getByText("listening").waitFor();

  const keys = prefixes.map((prefix) => `${prefix}item`);
  for (const key of keys.toReversed()) await kv.set({ key }, call);
  const live = page.getByRole("region", { name: "Live changes" }).getByRole("link");
  await live.nth(keys.length - 1).waitFor();
  expect(await live.allTextContents()).toEqual(keys);
  await page
    .locator("aside")
    .getByRole("link", { name: "item", exact: true })
    .nth(keys.length - 1)
    .waitFor();

  await page.getByLabel("Search keys").fill("item");
  await page.getByText("7 keys found in 7", { exact: true }).waitFor();
  await kv.delete({ key: "g/item" }, call);
  await page.getByText("6 keys found").waitFor();
  expect(await page.locator("aside").getByRole("link").allTextContents()).toEqual(keys.slice(0, -1));
});

test.runIf(hasBrowser)("the login form says where the local token is, which shows the state", async () => {
  const { replica } = await startShop({ http: "127.0.0.1:0" });
  const page = await open(`http://127.0.0.1:${replica.httpAddress?.port}/`);
  await page.getByRole("row", { name: "Node 1" }).waitFor();
  expect(await pagesOf(page)).toEqual(["Cluster"]);
  await page.getByRole("button", { name: "Log in" }).click();
  await page.getByText("~/.raft-node/local.token").waitFor();
  await logIn(page, "something-else");
  await page.getByText("That is not the local token").waitFor();
  await logIn(page, readLocalToken() ?? "");
  await page.getByRole("link", { name: "State" }).waitFor();
});

test.runIf(hasBrowser)("an etcd user can log in when authentication is enabled", async () => {
  const { cluster, url } = await startConsoles(onTestFinished, { nodes: 1 });
  const auth = createClient(Auth, createGrpcTransport({ baseUrl: `http://${cluster.address(1n)}` }));
  await auth.userAdd({ name: "root", password: "secret" });
  await auth.userGrantRole({ user: "root", role: "root" });
  const key = new TextEncoder().encode("greeting");
  await auth.userAdd({ name: "ann", password: "hers" });
  await auth.roleAdd({ name: "reader" });
  await auth.roleGrantPermission({ name: "reader", perm: { permType: Permission_Type.READ, key } });
  await auth.userGrantRole({ user: "ann", role: "reader" });
  await using client = new PlacementClient({ endpoints: cluster.endpoints });
  await client.set("greeting", "hello");
  await auth.authEnable({});
  const page = await open(url(1n));
  await page.getByRole("row", { name: "Node 1" }).waitFor();
  expect(await pagesOf(page)).toEqual(["Cluster"]);
  await page.getByRole("button", { name: "Log in" }).click();
  await logIn(page, "something-else");
  await page.getByText("The login token is invalid").waitFor();
  await logIn(page, (await auth.authenticate({ name: "root", password: "secret" })).token);
  await page.getByRole("link", { name: "Operate" }).waitFor();
  expect(await page.getByRole("button", { name: "Log in" }).count()).toBe(0);

  // This user may read only one key.
  const other = await open(url(1n));
  await other.getByRole("button", { name: "Log in" }).click();
  await logIn(other, (await auth.authenticate({ name: "ann", password: "hers" })).token);
  await other.getByRole("link", { name: "Keys" }).click();
  await other.getByRole("link", { name: "greeting" }).click();
  await other.locator("pre").getByText("hello").waitFor();
});

test.runIf(hasBrowser)("a read-only console hides the controls that make changes", async () => {
  const { url } = await startConsoles(onTestFinished, { nodes: 1, console: "read-only" });
  const page = await open(url(1n, "keys"));
  await page.getByText("The store is empty.").waitFor();
  expect(await pagesOf(page)).toEqual(["Cluster", "Keys", "Leases and locks"]);
  expect(await page.getByRole("button", { name: "New" }).count()).toBe(0);
});

test.runIf(hasBrowser)(
  "with mutual TLS, the page explains that a client certificate is required",
  async () => {
    const dir = temporaryFolder();
    const authority = createAuthority("the cluster's authority");
    const { cert, key, ca } = authority.issue("node");
    const write = (name: string, text: string) => {
      writeFileSync(join(dir, name), text, { mode: 0o600 });
      return join(dir, name);
    };
    const tls = {
      certFile: write("cert.pem", cert),
      keyFile: write("key.pem", key),
      caFile: write("ca.pem", ca),
    };
    const { url } = await startConsoles(onTestFinished, { nodes: 1, tls });
    const page = await open(url(1n), { ignoreHTTPSErrors: true });
    await page.getByText("It accepts only browsers with a certificate").waitFor();
    const mine = authority.issue("somebody");
    const clientCertificates = [
      { origin: new URL(url(1n)).origin, cert: Buffer.from(mine.cert), key: Buffer.from(mine.key) },
    ];
    const certified = await open(url(1n), { ignoreHTTPSErrors: true, clientCertificates });
    await certified.getByRole("row", { name: "Node 1" }).getByText("expire in").waitFor();
  },
);

test.runIf(hasBrowser)("asks for a token when the client certificate grants no console access", async () => {
  const dir = temporaryFolder();
  const authority = createAuthority("the cluster's authority");
  const token = createToken("boss", ["admin"]);
  const file = (name: string, text: string) => {
    writeFileSync(join(dir, name), text, { mode: 0o600 });
    return join(dir, name);
  };
  const { cert, key, ca } = authority.issue("node");
  const { url } = await startConsoles(onTestFinished, {
    nodes: 1,
    tls: {
      certFile: file("cert.pem", cert),
      keyFile: file("key.pem", key),
      caFile: file("ca.pem", ca),
      peerNames: ["node"],
    },
    access: { tokensFile: file("tokens.toml", tokenLines(token).join("\n")) },
  });
  const mine = authority.issue("somebody");
  const clientCertificates = [
    { origin: new URL(url(1n)).origin, cert: Buffer.from(mine.cert), key: Buffer.from(mine.key) },
  ];
  const page = await open(url(1n), { ignoreHTTPSErrors: true, clientCertificates });
  await logIn(page, token.token);
  await page.getByRole("row", { name: "Node 1" }).waitFor();
});
