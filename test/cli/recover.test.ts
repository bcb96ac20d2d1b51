// `placement-center recover` on the log of a stopped node: what it makes of the membership, what it leaves to read about it, and that
// whatever is refused changes nothing and is no obstacle afterwards.

import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { PassThrough } from "node:stream";
import { expect, onTestFinished, test } from "vitest";
import { FolderLock } from "../../src/storage/folder-lock.js";
import { MembershipRewrite } from "../../src/storage/tools/membership-rewrite.js";
import {
  entriesOf,
  MEMBERS,
  openGroup,
  openGroups,
  openLog,
  temporaryFolder,
  writeOf,
} from "../storage/support.js";
import { beforeFileOperations } from "../support/failing-files.js";
import { runInProcess } from "./recorded-output.js";

const CLUSTER = "test-cluster";

/** Of node 1 of three: entries up to 9, committed up to 6, in term 3. */
async function stoppedNode(): Promise<string> {
  const folder = await temporaryFolder();
  const log = await openLog(join(folder, "log"), { bootstrap: MEMBERS });
  await log.append(writeOf(entriesOf(2, 9, 3), 6, 3));
  await log.close();
  return folder;
}

async function stateOf(folder: string, groupId = 0n) {
  const rewrite = await MembershipRewrite.open(folder, groupId);
  await rewrite.close();
  const { identity, hardState, membership, lastIndex } = rewrite.facts;
  const members = membership.addresses.map(({ id, address }) => `${id} at ${address}`);
  const { term, vote, commit } = hardState;
  const voters = membership.confState?.voters;
  return { clusterId: identity.clusterId, term, vote, commit, lastIndex, voters, members };
}

function audits(folder: string): string[] {
  return readdirSync(folder).filter((name) => name.startsWith("recovery-"));
}

const BEFORE = {
  ...{ clusterId: CLUSTER, term: 3n, vote: 0n, commit: 6n, lastIndex: 9n, voters: [1n, 2n, 3n] },
  members: ["1 at node-1:4001", "2 at node-2:4001", "3 at node-3:4001"],
};
const ALONE = { ...BEFORE, term: 4n, voters: [1n], members: ["1 at node-1:4001"] };

test.each<[string, readonly string[], typeof BEFORE]>([
  ["alone, where it was", [], ALONE],
  ["alone, at another address", ["--address", "new:1"], { ...ALONE, members: ["1 at new:1"] }],
  [
    "with another survivor",
    ["--members", "1=a:1,3=c:1"],
    { ...ALONE, voters: [1n, 3n], members: ["1 at a:1", "3 at c:1"] },
  ],
  ["as another cluster", ["--new-cluster-id", "reborn"], { ...ALONE, clusterId: "reborn" }],
  [
    "as another cluster, at another address",
    ["--new-cluster-id", "reborn", "--address", "new:1"],
    { ...ALONE, clusterId: "reborn", members: ["1 at new:1"] },
  ],
])("a node goes on %s, and a file says what was done", async (_, options, after) => {
  const folder = await stoppedNode();
  const { status, lines, notes } = await runInProcess(
    "recover",
    folder,
    "--confirm",
    CLUSTER,
    "--json",
    ...options,
  );
  expect([status, notes]).toEqual([0, ""]);
  expect(await stateOf(folder)).toEqual(after);

  const [name = ""] = audits(folder);
  const said: unknown = JSON.parse(lines[0] ?? "");
  const members = after.members.map((text) => {
    const [id, address] = text.split(" at ");
    return { id, address, role: "voter" };
  });
  const auditFile = join(folder, name);
  expect(said).toEqual({ nodeId: "1", clusterId: after.clusterId, term: "4", members, auditFile });
  expect(JSON.parse(readFileSync(auditFile, "utf8"))).toMatchObject({
    ...{ state: "done", confirmation: "flag", nodeId: "1", group: "0" },
    before: {
      clusterId: CLUSTER,
      hardState: { term: "3", vote: "0", commit: "6" },
      membership: { index: "1", members: [{ id: "1" }, { id: "2" }, { id: "3" }] },
    },
    after: {
      clusterId: after.clusterId,
      hardState: { term: "4", vote: "0", commit: "6" },
      membership: { members },
    },
    log: { lastIndex: "9", commit: "6", membershipEntries: [] },
  });
});

test("what is refused changes nothing, and keeps nobody from doing it right", async () => {
  const folder = await stoppedNode();
  const refused = async (...options: readonly string[]) => {
    const { status, notes } = await runInProcess("recover", ...options);
    return `${status}: ${notes}`;
  };
  const confirmed = ["--confirm", CLUSTER];
  expect(await refused(folder)).toMatch(/^2: .*--confirm test-cluster.*nothing was changed/);
  expect(await refused(folder, "--confirm", "other")).toMatch(
    /^2: .*not the id of this cluster.*nothing was changed/,
  );
  expect(await refused(folder, ...confirmed, "--members", "2=b:1")).toMatch(/^1: .*lack node 1 itself/);
  expect(await refused(join(folder, "none"), ...confirmed)).toMatch(/^1: .*no such folder/);
  expect(await refused(join(folder, "log"), ...confirmed)).toMatch(/^1: .*name the data folder/);
  const running = await openLog(join(folder, "log"));
  expect(await refused(folder, ...confirmed)).toMatch(/^1: .*in use/);
  await running.close();
  // As a node that has just been started, and is about to open its log.
  const starting = await FolderLock.acquire(folder);
  expect(await refused(folder, ...confirmed)).toMatch(/^1: .*in use/);
  await starting.release();
  expect(await stateOf(folder)).toEqual(BEFORE);
  expect(audits(folder)).toEqual([]);

  // As after a crash between the change and the last word about it.
  for (const term of [4n, 5n]) {
    expect((await runInProcess("recover", folder, ...confirmed)).status).toBe(0);
    expect(await stateOf(folder)).toEqual({ ...ALONE, term });
    expect(audits(folder)).toHaveLength(Number(term - BEFORE.term));
  }
});

test("it is written down for good what is done, before that and after it", async () => {
  const folder = await stoppedNode();
  const steps: string[] = [];
  await beforeFileOperations(
    () => runInProcess("recover", folder, "--confirm", CLUSTER),
    (step) => {
      if (step === "writeFile" || step === "sync") steps.push(step);
      return undefined;
    },
  );
  expect(audits(folder)).toHaveLength(1);
  // Each time the file and its folder.
  expect(steps.join(" ")).toMatch(/writeFile sync sync\b.*\bwriteFile sync sync$/);
});

test("a disk that is full after the change does not hide that it was made, nor what was written down", async () => {
  const folder = await stoppedNode();
  let writes = 0;
  const { status, notes } = await beforeFileOperations(
    () => runInProcess("recover", folder, "--confirm", CLUSTER),
    (step) => (step === "writeFile" && ++writes === 2 ? Promise.reject(new Error("ENOSPC")) : undefined),
  );
  expect(await stateOf(folder)).toEqual(ALONE);
  expect([status, notes]).toEqual([1, expect.stringMatching(/node 1 is recovered.*ENOSPC/)]);
  const written = audits(folder).map((name) => readFileSync(join(folder, name), "utf8"));
  expect(written).toEqual([expect.stringContaining('"state":"begun"')]);
});

/** Of this process, until the test is over. */
function replaceStream(name: "stdin" | "stderr", stream: PassThrough): void {
  const real = Object.getOwnPropertyDescriptor(process, name);
  if (real === undefined) throw new Error(`this process has no ${name}`);
  Object.defineProperty(process, name, { configurable: true, get: () => stream });
  onTestFinished(() => void Object.defineProperty(process, name, real));
}

test.each([
  ["yes", "yes\n", 0],
  ["yes, loudly", " YES \n", 0],
  ["something else", "y\n", 1],
  ["nothing, as at Ctrl-D", "", 1],
])("at a keyboard it is asked first, and told %s", async (_, typed, expected) => {
  const folder = await stoppedNode();
  const keyboard = Object.assign(new PassThrough(), { isTTY: true });
  replaceStream("stdin", keyboard);
  replaceStream("stderr", new PassThrough());
  keyboard.end(typed);
  const { status, notes } = await runInProcess("recover", folder);
  expect(status, notes).toBe(expected);
  expect(notes).toContain("node 1 of cluster test-cluster, log up to 9, commit 6, term 3");
  expect(notes).toMatch(
    /^members now: {2}1 at node-1:4001 \(voter\), 2 at .*\nmembers then: 1 at node-1:4001 \(voter\)$/m,
  );
  if (expected === 0) {
    const [name = ""] = audits(folder);
    expect(JSON.parse(readFileSync(join(folder, name), "utf8"))).toMatchObject({ confirmation: "typed" });
  }
  expect([audits(folder).length, await stateOf(folder)]).toEqual(expected === 0 ? [1, ALONE] : [0, BEFORE]);
});

test.each([
  ["alone", [], /^next: start it as before, then add new nodes/],
  [
    "with another survivor",
    ["--members", "1=a:1,3=c:1"],
    /on node 3, then start all of them, then add new nodes/,
  ],
  ["as another cluster", ["--new-cluster-id", "reborn"], /^next: set cluster-id to reborn, then start it, /],
  [
    "with another survivor, as another cluster",
    ["--members", "1=a:1,3=c:1", "--new-cluster-id", "reborn"],
    /same --members and --new-cluster-id on node 3, then set cluster-id to reborn, then start all of them/,
  ],
  [
    "with all, at new addresses",
    ["--members", "1=a:1,2=b:1,3=c:1"],
    /on node 2 and node 3, then start all of them$/,
  ],
])("what comes next is said to a node that goes on %s", async (_, options, next) => {
  const { lines } = await runInProcess("recover", await stoppedNode(), "--confirm", CLUSTER, ...options);
  expect(lines.at(-1)).toMatch(next);
});

test("a node that never had members has nothing to recover", async () => {
  const folder = await temporaryFolder();
  await (await openLog(join(folder, "log"))).close();
  const { status, notes } = await runInProcess("recover", folder, "--confirm", CLUSTER);
  expect([status, notes]).toEqual([1, expect.stringContaining("never belonged to a cluster")]);
  expect(audits(folder)).toEqual([]);
});

test("a node whose address is not known has to be given one", async () => {
  const folder = await temporaryFolder();
  const addresses = MEMBERS.addresses.filter(({ id }) => id !== 1n);
  await (await openLog(join(folder, "log"), { bootstrap: { ...MEMBERS, addresses } })).close();
  const recover = (...options: readonly string[]) =>
    runInProcess("recover", folder, "--confirm", CLUSTER, ...options);
  expect(await recover()).toMatchObject({ status: 2, notes: expect.stringContaining("give --address") });
  await recover("--address", "new:1");
  expect((await stateOf(folder)).members).toEqual(["1 at new:1"]);
});

test("of several groups, the one that is named gets other members", async () => {
  const folder = await temporaryFolder();
  const logs = await openGroups(join(folder, "log"));
  for (const groupId of [0n, 7n, 8n]) {
    const log = await openGroup(logs, groupId);
    await log.append(writeOf(entriesOf(2, 9, 3), 6, 3));
  }
  await logs.close();
  const { status, notes } = await runInProcess("recover", folder, "--group", "7", "--confirm", CLUSTER);
  expect(status, notes).toBe(0);
  expect(await stateOf(folder, 7n)).toEqual(ALONE);
  for (const groupId of [0n, 8n]) expect(await stateOf(folder, groupId)).toEqual(BEFORE);
});
