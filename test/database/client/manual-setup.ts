// Runs the server of docs/database/clients.md as a process, with the certificates and tokens that the page asks for.

import { mkdirSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect } from "vitest";
import { runInProcess } from "../../cli/recorded-output.js";
import { saveFiles } from "../../e2e/script.js";
import { createAuthority } from "../../raft/transport/support/certificates.js";
import { freePorts } from "../../support/ports.js";
import { startProcess } from "../../support/processes.js";
import { PROJECT_ROOT } from "../../support/source-files.js";
import { temporaryFolder } from "../../support/temporary-folder.js";

export const SECRET = "hunter2";

/** The guide's machine gets a table that no server lists. */
const withPasswords = (code: string): string => code.replace("tables: {", "tables: { passwords: table(),");

export async function startManualServer(origin = "", edit = (code: string): string => code) {
  const folder = temporaryFolder();
  const path = (name: string): string => join(folder, name);
  mkdirSync(path("node_modules"));
  symlinkSync(PROJECT_ROOT, path("node_modules/raft-node"));
  symlinkSync(join(PROJECT_ROOT, "node_modules/zod"), path("node_modules/zod"));
  const authority = createAuthority("authority");
  writeFileSync(path("ca.crt"), authority.certificate);
  for (const [name, commonName] of Object.entries({ "node-1": "cluster-node", worker: "worker" })) {
    const { cert, key } = authority.issue(commonName);
    writeFileSync(path(`${name}.crt`), cert);
    writeFileSync(path(`${name}.key`), key);
  }
  const { cert, key } = createAuthority("public authority").issue("public");
  writeFileSync(path("public.crt"), cert);
  writeFileSync(path("public.key"), key);
  for (const [name, role] of Object.entries({ me: "admin", worker: "client", page: "client" })) {
    const files = ["--append-to", path("tokens.toml"), "--out", path(`${name}.token`)];
    await runInProcess("token", "new", "--name", name, "--role", role, ...files);
  }
  const [address = "", http = ""] = (await freePorts(2)).map((port) => `127.0.0.1:${port}`);
  saveFiles("docs/database/guide.md", folder, withPasswords);
  saveFiles("docs/database/clients.md", folder, (code) =>
    edit(code)
      .replace(/\["node-1\.example.*?\]/, `["${address}"]`)
      .replace(/\["https:\/\/node-1\.example.*?\]/, `["https://${http}"]`)
      .replace("https://app.example", origin),
  );
  const env = { ADDRESSES: address, ADVERTISE: address, HTTP: http };
  const server = startProcess(["secure-server.mjs"], { cwd: folder, env });
  /** Runs the command with the worker's certificate, and with the token of this name if there is one. */
  const run = (token: string | undefined, ...args: string[]) =>
    runInProcess(
      ...args,
      ...["--endpoints", address, "--deadline-ms", "60000", "--tls-ca", path("ca.crt")],
      ...["--tls-cert", path("worker.crt"), "--tls-key", path("worker.key")],
      ...(token === undefined ? [] : ["--token-file", path(`${token}.token`)]),
    );
  const putSecret = () => run("me", "table", "put", "passwords", "ada", `"${SECRET}"`);
  await expect.poll(async () => (await putSecret()).status, { interval: 500 }).toBe(0);
  return { folder, server, http, run };
}
