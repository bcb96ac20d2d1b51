// Typed commands that overflow the stack on every replica: when a group skips them by itself, and when it must not.

import fs, { readFileSync, rmSync, writeFileSync } from "node:fs";
import { syncBuiltinESMExports } from "node:module";
import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { z } from "zod";
import { recoverNode } from "../../../../src/admin/recovery/recover-node.js";
import {
  RaftAdminService,
  SkipEntryStepRequest_Step as Step,
} from "../../../../src/gen/raftnode/admin_pb.js";
import { defineDurableMachine, defineMachine, type EmbeddedReplica, table } from "../../../../src/index.js";
import { SILENT } from "../../../../src/raft/runtime/options.js";
import { callUnary } from "../../../../src/rpc/dialing/unary.js";
import { AppliedMark, readAppliedMark } from "../../../../src/server/group/poison/applied-mark.js";
import { createToken, tokenLines } from "../../../../src/server/services/access/access-tokens.js";
import { systemClock } from "../../../../src/util/system-clock.js";
import { runInProcess } from "../../../cli/recorded-output.js";
import { dialerOf } from "../../../support/client.js";
import { formWithMajority } from "../../../support/early-forming.js";
import { addressesFor, startHost, startNode, type TestAddress } from "../../../support/nodes.js";
import { SERVERS } from "../../../support/own-servers.js";
import { portOf } from "../../../support/ports.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";

const PATIENT = { callBudget: { defaultDeadlineMs: 60_000 } };
const [SHALLOW, DEEP] = [1, 2];
const descend = (): number => descend() + 1;
const nameOf = ({ name }: Error): string => name;

function counter(maxDepth: number) {
  return defineMachine({
    initial: { count: 0 },
    commands: {
      add: { input: z.number(), apply: (state, depth) => ++state.count + (depth > maxDepth ? descend() : 0) },
    },
    queries: { count: ({ count }) => count },
  });
}

type Counter = EmbeddedReplica<ReturnType<typeof counter>>;

class Member {
  readonly dataDir = temporaryFolder();
  #replica: Counter | undefined;

  constructor(
    readonly at: TestAddress,
    readonly members: readonly TestAddress[],
  ) {}

  get replica(): Counter {
    return this.#replica ?? expect.fail("not started");
  }

  async start(maxDepth = SHALLOW): Promise<void> {
    const { at, dataDir, members } = this;
    this.#replica = await startNode(at, {
      ...PATIENT,
      clusterId: "deep",
      dataDir,
      members,
      machine: counter(maxDepth),
    });
  }

  async crash(): Promise<void> {
    this.replica.node.fail(new Error("crashed"));
    await this.replica.close();
  }

  async heldIndex(): Promise<bigint> {
    await expect.poll(() => this.replica.node.impairment?.kind).toBe("poisonEntry");
    return this.replica.node.impairment?.index ?? 0n;
  }

  /** Asks as a leader does, and returns whether this member confirms that it cannot apply the entry. */
  async ask(step: Step): Promise<boolean> {
    const dialer = dialerOf();
    const request = {
      step,
      nodeId: this.at.id,
      clusterId: "deep",
      index: await this.heldIndex(),
      automatic: true,
    };
    return (await callUnary(dialer.dial(this.at.address), RaftAdminService.method.skipEntryStep, request, {}))
      .cannotApply;
  }
}

/** Starts a group whose count is 1. */
async function started(size: number, maxDepth?: number): Promise<Member[]> {
  const addresses = await addressesFor(size);
  const members = addresses.map((at) => new Member(at, addresses));
  await Promise.all(members.map((member) => member.start(maxDepth)));
  await members[0]?.replica.commands.add(SHALLOW);
  await expectCount(members, 1);
  return members;
}

/** Returns two members that wait at a deep command, and one that is down. */
async function waiting(): Promise<[Member, Member, Member]> {
  const [one = expect.fail(), two = expect.fail(), down = expect.fail()] = await started(3);
  await down.replica.close();
  const caller = new AbortController();
  one.replica.commands.add(DEEP, { signal: caller.signal }).catch(() => {});
  await Promise.all([one.heldIndex(), two.heldIndex()]);
  caller.abort();
  return [one, two, down];
}

async function expectCount(members: readonly Member[], count: number): Promise<void> {
  for (const { replica } of members) expect(await replica.queries.count()).toBe(count);
}

test("each of many deep commands fails once, and the commands between them apply", async () => {
  const [member = expect.fail()] = await started(1);
  const { commands, node } = member.replica;
  const calls = Array.from({ length: 20 }, (_, at) => commands.add(at % 2 ? SHALLOW : DEEP).catch(nameOf));
  expect(await Promise.all(calls)).toEqual(calls.map((_, at) => (at % 2 ? (at + 3) / 2 : "CommandFailed")));
  const skipped = (): string[] =>
    Object.keys(JSON.parse(readFileSync(join(member.dataDir, "skipped-entries.json"), "utf8")));
  expect(skipped()).toHaveLength(10);

  await node.takeSnapshot();
  await node.compact();
  for (let more = 0; more < 2; more += 1) await commands.add(DEEP).catch(nameOf);
  expect(skipped()).toHaveLength(2);
  await member.crash();
  await member.start(DEEP);
  await expectCount([member], 11);
});

test("a mounted host with access control skips a command of a durable group", async () => {
  const [folder, members, peer] = [temporaryFolder(), await addressesFor(2), createToken("nodes", ["peer"])];
  const access = { tokensFile: join(folder, "tokens.toml"), peerTokenFile: join(folder, "peer.token") };
  writeFileSync(access.tokensFile, tokenLines(peer).join("\n"));
  writeFileSync(access.peerTokenFile, peer.token, { mode: 0o600 });
  const machine = defineDurableMachine({
    tables: { rows: table<bigint, number>() },
    commands: {
      add: {
        input: z.number(),
        apply({ rows }, depth, { index }) {
          rows.put(index, depth);
          return depth === DEEP ? descend() : [...rows.range()].length;
        },
      },
    },
  });
  const hosts = await Promise.all(
    members.map(async (at) => {
      const options = { clusterId: "deep", listen: false, advertise: at.address, access, machine } as const;
      const host = await startHost(at, { ...options, group: () => PATIENT });
      const server = await SERVERS.connectNodeAdapter(host.adapterOptions(), portOf(at.address));
      onTestFinished(() => server.close());
      return host;
    }),
  );
  const groups = await Promise.all(hosts.map((host) => host.createGroup({ id: 7, members })));
  for (const [at, { commands }] of groups.entries()) {
    await expect(commands.add(DEEP)).rejects.toThrow("all replicas have skipped it");
    expect(await commands.add(SHALLOW)).toBe(at + 1);
  }
});

test.each([
  ["skips a command that it cannot apply either", SHALLOW, 1],
  ["keeps a command that it can apply", DEEP, 2],
])("a group waits for a member that is down, and %s", async (_, maxDepth, count) => {
  const [one, two, down] = await waiting();
  // A leader was interrupted after this promise.
  expect(await two.ask(Step.PROMISE)).toBe(true);
  await two.crash();
  await two.start();
  await down.start(maxDepth);
  await expectCount([one, two, down], count);
});

test.runIf(process.platform === "linux")(
  "a group still skips after a member that waits has crashed",
  async () => {
    const [one, two, down] = await waiting();
    await one.crash();
    await Promise.all([one.start(), down.start()]);
    await expectCount([one, two, down], 1);
  },
);

test.each([
  ["a follower", 2],
  ["the leader", 0],
])("a group skips a command while %s waits at an earlier one, which counts", async (_, position) => {
  const addresses = await addressesFor(3);
  const members = addresses.map((at) => new Member(at, addresses));
  await Promise.all(members.map((member, at) => member.start(at === position ? SHALLOW : DEEP)));
  const [leader = expect.fail(), other = expect.fail()] = members;
  await expectCount(members, 0);
  await members.find(({ replica }) => replica.node.isLeader)?.replica.node.transferLeadership(leader.at.id);
  const { commands } = other.replica;
  const outcomes = await Promise.all([commands.add(DEEP), commands.add(DEEP + 1).catch(nameOf)]);
  expect(outcomes).toEqual([1, expect.stringMatching(/CommandFailed|RaftNodeError/)]);
  await expectCount(members, 1);
});

test("a new group skips its first command once its last member has started", async () => {
  formWithMajority();
  const addresses = await addressesFor(3);
  const [one = expect.fail(), two = expect.fail(), late = expect.fail()] = addresses.map(
    (at) => new Member(at, addresses),
  );
  await Promise.all([one.start(), two.start()]);
  const outcome = one.replica.commands.add(DEEP).catch(String);
  await one.heldIndex();
  await late.start();
  expect(await outcome).toContain("all replicas have skipped it");
  await expectCount([one, two, late], 0);
});

test("a member finishes a skip that another has begun, although the third is down", async () => {
  const [one, two] = await waiting();
  for (const member of [one, two]) await member.ask(Step.PROMISE);
  const index = await two.heldIndex();
  await one.ask(Step.SKIP);
  await expect.poll(() => two.replica.node.applied).toBeGreaterThanOrEqual(index);
});

test.each<[string, (file: string) => void]>([
  ["a crash", () => {}],
  ["a power cut that has lost the last marks", (file) => writeFileSync(file, "2\nearlier-boot 1\n")],
  ["a power cut that has lost the file", rmSync],
])("an acknowledged command is not skipped after %s", async (_, damage) => {
  const [member = expect.fail()] = await started(1, DEEP);
  await member.replica.commands.add(DEEP);
  await member.crash();
  damage(join(member.dataDir, "applied"));
  for (let starts = 0; starts < 2; starts += 1) {
    await member.start();
    expect(await member.ask(Step.PROMISE)).toBe(false);
    await member.crash();
  }
  await member.start(DEEP);
  await expectCount([member], 2);
});

test("a mark that a full disk has not taken proves nothing at the next start", () => {
  const folder = temporaryFolder();
  const open = (lastIndex: bigint) => new AppliedMark(folder, lastIndex, systemClock, SILENT);
  const mark = open(0n);
  mark.raise(5n);
  const write = vi.spyOn(fs, "writeSync").mockImplementationOnce(() => expect.fail("ENOSPC"));
  onTestFinished(() => {
    write.mockRestore();
    syncBuiltinESMExports();
  });
  syncBuiltinESMExports();
  mark.raise(6n);
  expect(open(6n).excludes(6n)).toBe(false);
  mark.raise(7n);
  mark.close();
  expect(readAppliedMark(folder)).toBe(7n);
});

test("after a recovery, only an operator skips a command that the lost member may have acknowledged", async () => {
  const [one, two] = await waiting();
  await Promise.all([one.crash(), two.crash()]);
  await recoverNode(one.dataDir, { force: true, reuseClusterId: true });
  await one.start();
  expect(await one.ask(Step.PROMISE)).toBe(false);
  const endpoints = ["--endpoints", one.at.address];
  expect((await runInProcess("doctor", ...endpoints)).lines.join("\n")).toMatch(/→ .*cannot rule out/);
  expect(await runInProcess("skip-entry", `${await one.heldIndex()}`, ...endpoints)).toMatchObject({
    status: 0,
  });
});
