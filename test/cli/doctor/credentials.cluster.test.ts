// `doctor` at a real node whose certificates or tokens are wrong, or with the wrong ones itself.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, onTestFinished, test } from "vitest";
import type { Finding } from "../../../src/admin/diagnosis/finding.js";
import { defineDatabase } from "../../../src/database/index.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { createToken, tokenLines } from "../../../src/server/services/access/access-tokens.js";
import { embedRaftNode } from "../../../src/start/embed-raft-node.js";
import { startRaftHost } from "../../../src/start/start-raft-host.js";
import { createAuthority, type Terms } from "../../raft/transport/support/certificates.js";
import { freePorts } from "../../support/ports.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { runInProcess } from "../recorded-output.js";

const WEEK_MS = 7 * 24 * 60 * 60 * 1_000;
const authority = createAuthority("authority");
const operator = createToken("operator", ["admin"]);
const machine = defineDatabase({ tables: {}, commands: {} });

async function startNode(hasManyGroups: boolean) {
  const folder = temporaryFolder();
  const write = (name: string, text: string): string => {
    writeFileSync(join(folder, name), text, { mode: 0o600 });
    return join(folder, name);
  };
  const issue = (terms: Partial<Terms> = {}, name = "node") => {
    const { cert, key, ca } = authority.issue(name, terms);
    return { certFile: write("cert", cert), keyFile: write("key", key), caFile: write("ca", ca) };
  };
  const listTokens = (): string => write("tokens", tokenLines(operator).join("\n"));
  const address = `127.0.0.1:${(await freePorts(1))[0]}`;
  const tls = { ...issue(), peerNames: ["node"], optionalClientCertificates: true, reloadIntervalMs: 0 };
  const access = { tokensFile: listTokens(), reloadIntervalMs: 0 };
  const place = { id: 1, clusterId: "test", dataDir: join(folder, "data"), listen: address };
  const options = { ...place, tls, access, machine, logger: SILENT };
  const members = [{ id: 1, address }];
  const node = await (hasManyGroups
    ? startRaftHost({ ...options, peers: members })
    : embedRaftNode({ ...options, members }));
  onTestFinished(() => node.close());

  /** Reloads the node's files, and returns the warnings and problems that concern credentials. */
  const doctor = async ({ ca = authority.certificate, token = operator.token } = {}): Promise<string[]> => {
    await Promise.all([node.reloadTls(), node.reloadAccess()]);
    const own = ["--tls-ca", write("client-ca", ca), "--token-file", write("client-token", token)];
    const { lines } = await runInProcess("doctor", "--json", "-e", address, "--deadline-ms", "60000", ...own);
    const { findings }: { findings: Finding[] } = JSON.parse(lines.join(""));
    return findings
      .filter(
        ({ severity, check }) => severity !== "ok" && ["certificate", "tokens", "reachable"].includes(check),
      )
      .map(({ severity, remedy, says }) => `${severity} ${remedy?.name}: ${says}`);
  };
  return { write, issue, listTokens, doctor };
}

function only(pattern: RegExp): unknown[] {
  return [expect.stringMatching(pattern)];
}

describe.each([
  ["one group", false],
  ["many groups", true],
])("a node with %s", (_, hasManyGroups) => {
  test("gets a warning while its certificate is about to expire", async () => {
    const { issue, doctor } = await startNode(hasManyGroups);
    issue({ until: new Date(Date.now() + WEEK_MS).toISOString().slice(2, 10).replaceAll("-", "") });
    expect(await doctor()).toEqual(only(/^warning renewNodeCertificate: .* expires at/));
    issue();
    expect(await doctor()).toEqual([]);
  });

  test("gets a warning while its renewed certificate is unfit for peers, or cannot be used", async () => {
    const { write, issue, doctor } = await startNode(hasManyGroups);
    issue({ isForServersOnly: true });
    expect(await doctor()).toEqual(only(/^warning correctCertificate: .*lacks client/));
    issue({}, "stranger");
    expect(await doctor()).toEqual(only(/^warning correctCertificate: .*peer names/));
    write("key", "nonsense");
    expect(await doctor()).toEqual(only(/^warning correctCertificate: .*previous ones stay in use/));
    issue();
    expect(await doctor()).toEqual([]);
  });

  test("gets a warning while its token file is rejected", async () => {
    const { write, listTokens, doctor } = await startNode(hasManyGroups);
    write("tokens", "[[token");
    expect(await doctor()).toEqual(only(/^warning correctTokenFile: .*those that it lacks are revoked/));
    listTokens();
    expect(await doctor()).toEqual([]);
  });
});

test("a client with the wrong credentials is told to correct them, and not to start a node", async () => {
  const { doctor } = await startNode(false);
  expect(await doctor({ ca: createAuthority("another").certificate })).toEqual(only(/^problem matchTls/));
  expect(await doctor({ token: createToken("stranger", ["admin"]).token })).toEqual(
    only(/^problem useCredentials/),
  );
});
