// Tests `raft-node` with certificates and tokens, and its refusal to listen on a public address without them. Uses real
// processes and generated certificates.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { createAuthority, type Identity } from "../raft/transport/support/certificates.js";
import { freePorts } from "../support/ports.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import { words } from "../support/words.js";
import { run, runAlone, start } from "./support.js";

const authority = createAuthority("authority");

function flagsOf({ cert, key, ca }: Identity): string[] {
  const dir = temporaryFolder();
  const write = (name: string, text: string): string => {
    const path = join(dir, name);
    writeFileSync(path, text);
    return path;
  };
  return words`--tls-cert ${write("crt.pem", cert)}
    --tls-key ${write("key.pem", key)}
    --tls-ca ${write("ca.pem", ca)}`;
}

async function nodeArgs(host: string): Promise<{ readonly args: string[]; readonly address: string }> {
  const [port = 0] = await freePorts(1);
  const own = ["--id", "1", "--cluster-id", "alone", "--data", join(temporaryFolder(), "node")];
  const members = ["--members", `1=127.0.0.1:${port}`];
  return { args: ["start", ...own, "--listen", `${host}:${port}`, ...members], address: `127.0.0.1:${port}` };
}

test("a node accepts client certificates from its CA and rejects others", async () => {
  const { args, address } = await nodeArgs("127.0.0.1");
  const node = start([...args, ...flagsOf(authority.issue("node-1")), "--tls-peer-names", "node-1,node-2"]);
  await node.says(/"msg":"listening"/);
  const client = ["-e", address, ...flagsOf(authority.issue("somebody"))];
  expect(await run(["put", "greeting", "hello", ...client])).toMatchObject({ status: 0 });
  expect(await run(["get", "greeting", ...client])).toMatchObject({ status: 0, stdout: "hello" });
  const stranger = flagsOf(createAuthority("another").issue("somebody"));
  expect((await run(["get", "greeting", "-e", address, ...stranger])).status).toBe(4);
  expect((await run(["get", "greeting", "-e", address, "--deadline-ms", "1000"])).status).toBe(4);
  const expired = flagsOf(authority.issue("somebody", { until: "210101" }));
  const { status, stderr } = await run(["get", "greeting", "-e", address, ...expired]);
  expect(status).toBe(4);
  expect(stderr).toMatch(/the certificate in .*crt\.pem expired on Jan {2}1 .*2021/);
  expect(stderr).not.toMatch(/start a node/);
});

test("--tls alone trusts the CAs that Node.js trusts", async () => {
  const { args, address } = await nodeArgs("127.0.0.1");
  const [, , , , , authorities = ""] = flagsOf(authority.issue("node-1"));
  const node = start([...args, ...flagsOf(authority.issue("node-1")).slice(0, 4), "--log-level", "warn"]);
  await node.says(/may act as a node of the cluster/);
  const put = ["put", "greeting", "hello", "-e", address, "--tls"];
  expect(await runAlone(put, { NODE_EXTRA_CA_CERTS: authorities })).toMatchObject({ status: 0 });
  const refused = await run(put);
  expect(refused.status).toBe(4);
  expect(refused.stderr).toMatch(/untrusted CA/);
});

test("listening on a public address without TLS requires --insecure-peers", async () => {
  const { args } = await nodeArgs("0.0.0.0");
  const { status, stderr } = await runAlone(args);
  expect(status).toBe(2);
  expect(stderr).toMatch(/^error: listen 0\.0\.0\.0:\d+ can be reached from other hosts.*\n$/);
  const node = start([...args, "--insecure-peers"]);
  await node.says(/"msg":"listening"/);
  node.signal("SIGTERM");
  expect((await node.finished).status).toBe(0);
});

test("listening on a public address without authentication requires --anonymous", async () => {
  const { args } = await nodeArgs("0.0.0.0");
  const certificate = flagsOf(authority.issue("node-1")).slice(0, 4);
  const { status, stderr } = await runAlone([...args, ...certificate]);
  expect(status).toBe(2);
  expect(stderr).toMatch(
    /^error: listen 0\.0\.0\.0:\d+ can be reached .*callers are not authenticated.*--anonymous\)\n$/,
  );
  const node = start([...args, ...certificate, "--anonymous"]);
  await node.says(/"msg":"listening"/);
});

test("without mutual TLS, peers and clients authenticate with token files", async () => {
  const dir = temporaryFolder();
  const at = (name: string): string => join(dir, name);
  for (const [name, role] of [
    ["nodes", "peer"],
    ["me", "admin"],
  ] as const) {
    const made = ["token", "new", "--name", name, "--role", role, "--append-to", at("tokens.toml")];
    expect(await run([...made, "--out", at(`${name}.token`)])).toMatchObject({ status: 0 });
  }
  const ports = await freePorts(2);
  const members = ports.map((port, node) => `${node + 1}=127.0.0.1:${port}`).join(",");
  for (const [node, port] of ports.entries()) {
    const own = ["--id", String(node + 1), "--cluster-id", "tokens", "--data", at(`node-${node + 1}`)];
    const files = ["--tokens", at("tokens.toml"), "--peer-token-file", at("nodes.token")];
    const running = start(["start", ...own, "--listen", `127.0.0.1:${port}`, "--members", members, ...files]);
    await running.says(/"msg":"listening"/);
  }
  const endpoints = ports.map((port) => `127.0.0.1:${port}`).join(",");
  const put = ["put", "greeting", "hello", "--deadline-ms", "30000", "-e", endpoints];
  expect(await run([...put, "--token-file", at("me.token")])).toMatchObject({ status: 0 });
  const refused = await run(put);
  expect(refused.status).toBe(1);
  expect(refused.stderr).toMatch(/this node requires an access token/);
});

test("an unreadable TLS file is named in the error", async () => {
  const { args } = await nodeArgs("127.0.0.1");
  const { status, stderr } = await runAlone([
    ...args,
    "--tls-cert",
    "package.json",
    "--tls-key",
    "nowhere.pem",
  ]);
  // The file may appear later, so the status lets a supervisor retry.
  expect(status).toBe(1);
  expect(stderr).toMatch(/^error: the TLS key cannot be read: .*nowhere\.pem.*\n$/);
});
