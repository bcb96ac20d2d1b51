// A node's start failure reaches the operator as a message without a stack trace.

import { renameSync, rmSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { ExitStatus } from "../../../src/cli/exit-status.js";
import { describeFatalFailure, describeStartFailure } from "../../../src/cli/processes/start-failure.js";
import { PlacementConfigInvalid } from "../../../src/client/endpoints.js";
import { DataLossDetected, NodeRemoved } from "../../../src/raft/runtime/errors.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { StorageFault } from "../../../src/raft/storage/storage-fault.js";
import { ListenError } from "../../../src/rpc/listeners/listen.js";
import { NodeAccess } from "../../../src/server/security/access.js";
import { Certificates } from "../../../src/server/security/tls.js";
import { AccessConfigInvalid } from "../../../src/server/services/access/access-tokens.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";
import { startShopNode } from "../../database/client/shop.js";
import { addressesFor } from "../../support/nodes.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { systemError } from "../surroundings.js";

const FILES = { certFile: "/no/such.crt", keyFile: "/no/such.key" };
const PROCESS = { clock: new ManualClock(), logger: SILENT };
const NODE = { ...PROCESS, addresses: {}, hasPeers: false };
test.each<[string, () => Promise<unknown>, ExitStatus]>([
  ["a missing certificate", () => Certificates.load(FILES, PROCESS), ExitStatus.failed],
  [
    "an invalid token file",
    () => NodeAccess.load({ ...NODE, access: { tokensFile: import.meta.filename } }),
    ExitStatus.failed,
  ],
  [
    "peer names without a CA",
    () => Certificates.load({ ...FILES, peerNames: ["node-1"] }, PROCESS),
    ExitStatus.usage,
  ],
])("bad files are failures and bad settings are usage errors: %s", async (_what, load, exitStatus) => {
  const error: unknown = await load().catch((thrown: unknown) => thrown);
  expect(describeStartFailure(error)).toMatchObject({ name: "CommandError", exitStatus });
});

test.each<[Error, ExitStatus, string]>([
  [new PlacementConfigInvalid("id must not be 0"), ExitStatus.usage, "usage"],
  [new AccessConfigInvalid("two tokens have one name"), ExitStatus.usage, "usage"],
  [new ListenError("addressInUse", "h:1 is in use", undefined), ExitStatus.failed, "addressInUse"],
  [new StorageFault("locked", { file: "f", problem: "in use", remedy: "wait" }), ExitStatus.failed, "locked"],
  [new NodeRemoved(3n, 17n), ExitStatus.failed, "nodeRemoved"],
])("keeps the message and adds an exit status and a reason: %s", (error, exitStatus, reason) => {
  const { message } = error;
  expect(describeStartFailure(error)).toMatchObject({ name: "CommandError", message, exitStatus, reason });
});

test.each(["EACCES", "EPERM", "ENOTDIR", "EEXIST", "EROFS", "ENOSPC", "EMFILE"])(
  "attributes %s to the data folder",
  (reason) => {
    expect(describeStartFailure(systemError(reason))).toMatchObject({
      name: "CommandError",
      exitStatus: ExitStatus.failed,
      reason,
      message: expect.stringContaining(`the data folder cannot be used: ${reason}`),
    });
  },
);

test("a node that has lost its data explains how to replace it", () => {
  const described = describeFatalFailure(new DataLossDetected(2n, "its folder was replaced"));
  expect(described.message).toMatch(
    /^the node has failed permanently: node 2 has lost data .*its folder was replaced/,
  );
  expect(described.message).toMatch(/raft-node member replace 2 --with NEW-ID=HOST:PORT`$/);
  expect(described).toMatchObject({ exitStatus: ExitStatus.failed, reason: "memoryLost" });
  expect(describeFatalFailure(new Error("no disk"))).toMatchObject({
    exitStatus: ExitStatus.failed,
    reason: "fatal",
    message: "the node has failed permanently: no disk",
  });
});

test("a node without its log folder says what to do, and has its data again once the folder is back", async () => {
  const members = await addressesFor(1);
  const dataDir = temporaryFolder();
  const start = () => startShopNode(members[0] ?? expect.fail(), members, { dataDir });
  const node = await start();
  await node.commands.add({ item: "tea", count: 3 });
  await node.close();
  const [log, moved] = [join(dataDir, "log"), join(temporaryFolder(), "log")];
  renameSync(log, moved);
  const advice =
    /the log has lost entries.*put it back.*only voter.*restore a backup.*member replace 1 --with/;
  expect(await start().catch(describeStartFailure)).toMatchObject({
    name: "CommandError",
    exitStatus: ExitStatus.failed,
    message: expect.stringMatching(advice),
    remedy: { name: "lostLog" },
  });
  rmSync(log, { recursive: true });
  renameSync(moved, log);
  expect(await (await start()).queries.count("tea")).toBe(3);
});

test("an unexpected error keeps its stack", () => {
  for (const bug of [new TypeError("undefined is not a function"), systemError("ERR_INVALID_ARG_TYPE")]) {
    expect(describeStartFailure(bug)).toBe(bug);
  }
});
