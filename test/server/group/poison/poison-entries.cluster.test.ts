// Entries that stop a replica at every start, in real hosts with real files: how they are reported, and how operators get past
// them without making the replicas differ.

import { existsSync, readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { z } from "zod";
import {
  EntryStanding,
  RaftAdminService,
  SkipEntryStepRequest_Step as Step,
} from "../../../../src/gen/raftnode/admin_pb.js";
import { defineMachine } from "../../../../src/index.js";
import { groupDialer } from "../../../../src/protocol/group-dialer.js";
import type { RaftNodeError } from "../../../../src/raft/runtime/errors.js";
import type { Command } from "../../../../src/raft/runtime/ports/state-machine.js";
import { callUnary } from "../../../../src/rpc/dialing/unary.js";
import type { RaftHost } from "../../../../src/start/raft-host.js";
import { runInProcess } from "../../../cli/recorded-output.js";
import { dialerOf } from "../../../support/client.js";
import { addressesFor, startNode, type TestAddress } from "../../../support/nodes.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { TextStateMachine } from "../../../support/text-state-machine.js";
import { SHARD, start } from "../../host/hosts.js";

const GROUP = 7;
const OTHER_GROUP = 8;
const POISONED = new Error("poisoned");

class Member {
  readonly dataDir = temporaryFolder();
  /** If it is set, the command "poison" calls it, and waits for the result. */
  whileApplying: ((index: bigint) => Promise<void>) | undefined;
  #host: RaftHost<TextStateMachine> | undefined;

  constructor(
    readonly at: TestAddress,
    /** What the command "poison" throws. If undefined, it is applied. */
    public error?: Error | undefined,
  ) {}

  get host(): RaftHost<TextStateMachine> {
    return this.#host ?? expect.fail(`node ${this.at.id} is not running`);
  }

  /** Shows a repeated letter once, because `write` may be applied twice. */
  get text(): string | undefined {
    return this.host.group(GROUP)?.stateMachine.text.replace(/(.)\1+/g, "$1");
  }

  get standing(): "failed" | "held" | "running" {
    const view = this.host.groups().find(({ id }) => id === BigInt(GROUP));
    if (view?.state === "failed") return "failed";
    return view?.impairment?.kind === "poisonEntry" ? "held" : "running";
  }

  async write(letter: string, group = GROUP): Promise<void> {
    await expect.poll(() => this.host.group(group)?.write(Buffer.from(letter))).toBeDefined();
  }

  async restart(): Promise<void> {
    await this.stop();
    const { error, whileApplying } = this;
    class Machine extends TextStateMachine {
      override apply(commands: readonly Command[], index: bigint): ReturnType<TextStateMachine["apply"]> {
        const poison = commands.find(({ data }) => Buffer.from(data).toString() === "poison");
        if (poison && error) throw error;
        if (poison && whileApplying)
          return whileApplying(poison.index).then(() => super.apply(commands, index));
        return super.apply(commands, index);
      }
    }
    const options = { ...SHARD, tickIntervalMs: 30, stateMachine: () => new Machine() };
    this.#host = (await start(this.at, this.dataDir, () => options)).host;
  }

  async stop(): Promise<void> {
    await this.#host?.close();
    this.#host = undefined;
  }
}

/** Starts the nodes of two groups. The first one has the command "a". */
async function started(errors: readonly (Error | undefined)[]): Promise<Member[]> {
  const addresses = await addressesFor(errors.length);
  const members = addresses.map((at, n) => new Member(at, errors[n]));
  await Promise.all(members.map((member) => member.restart()));
  for (const id of [GROUP, OTHER_GROUP])
    await Promise.all(members.map(({ host }) => host.createGroup({ id, members: addresses })));
  await members[0]?.write("a");
  return members;
}

/** Adds the command "poison", which the group cannot get past. */
async function poisoned(errors: readonly (Error | undefined)[]): Promise<Member[]> {
  const members = await started(errors);
  const leaderOf = (): Member | undefined => members.find(({ host }) => host.group(GROUP)?.node.isLeader);
  const isPoisoned = (): boolean => members.some(({ standing }) => standing === "failed");
  // A proposal is lost if the leader changes first.
  while (!isPoisoned()) {
    const proposal = leaderOf()
      ?.host.group(GROUP)
      ?.node.propose(Buffer.from("poison"), { deadlineMs: 60_000 });
    const isSent = await proposal?.then(
      () => true,
      (error: RaftNodeError) => error.mayBeApplied,
    );
    if (isSent === true) await expect.poll(isPoisoned).toBe(true);
    else await expect.poll(leaderOf).toBeDefined();
  }
  return members;
}

/** Restarts failed nodes, as a supervisor does, until all wait. Returns the index that they name. */
async function untilHeld(members: readonly Member[]): Promise<string> {
  await expect
    .poll(async () => {
      for (const member of members) if (member.standing === "failed") await member.restart();
      return members.map(({ standing }) => standing);
    })
    .toEqual(members.map(() => "held"));
  const message = members[0]?.host.group(GROUP)?.node.impairment?.message ?? "";
  return (
    /died repeatedly while it applied entry (\d+) \(a command, 6 bytes\)/.exec(message)?.[1] ??
    expect.fail(message)
  );
}

function skip(
  member: Member | undefined,
  index: string,
  ...flags: string[]
): ReturnType<typeof runInProcess> {
  return runInProcess(
    "skip-entry",
    index,
    "--group",
    `${GROUP}`,
    "--endpoints",
    member?.at.address ?? "",
    ...flags,
  );
}

async function askToPromise({ at }: Member, index: bigint): Promise<EntryStanding> {
  const dialer = dialerOf();
  const transport = groupDialer(dialer, BigInt(GROUP)).dial(at.address);
  const request = { step: Step.PROMISE, nodeId: at.id, clusterId: "broker", index };
  return (await callUnary(transport, RaftAdminService.method.skipEntryStep, request, {})).standing;
}

async function expectTexts(members: readonly Member[], text: string): Promise<void> {
  await expect.poll(() => members.map((member) => member.text)).toEqual(members.map(() => text));
}

test("all replicas skip an entry for good, but only when every member takes part", async () => {
  const members = await poisoned([POISONED, POISONED, POISONED]);
  const [first = expect.fail(), second = expect.fail(), third = expect.fail()] = members;
  const index = await untilHeld(members);
  expect(JSON.stringify(first.host.group(GROUP)?.node.impairment)).toContain(`"index":"${index}"`);
  await first.write("x", OTHER_GROUP);
  expect((await runInProcess("doctor", "--endpoints", first.at.address)).lines.join("\n")).toMatch(
    new RegExp(`waits in front of it\\s+→ .*disk space.*raft-node skip-entry ${index} --group ${GROUP}`),
  );

  expect((await skip(first, `${BigInt(index) + 100n}`)).notes).toContain(
    "no replica waits in front of entry",
  );
  expect((await skip(first, "2")).notes).toContain("entry 2 has been applied");
  expect((await skip(first, index, "--dry-run")).lines.join()).toContain("would be skipped on nodes 1, 2, 3");
  await third.stop();
  expect(await skip(first, index)).toMatchObject({
    status: 1,
    notes: expect.stringMatching(/node 3: .*no replica has skipped it/),
  });
  expect([first.standing, second.standing]).toEqual(["held", "held"]);

  await third.restart();
  await untilHeld(members);
  expect(await skip(second, index, "--reason", "ticket 12")).toMatchObject({ status: 0 });
  await first.write("b");
  await expectTexts(members, "ab");
  const audit = readFileSync(join(third.dataDir, "groups", `${GROUP}`, "skipped-entries.json"), "utf8");
  expect(JSON.parse(audit)).toMatchObject({
    [index]: { state: "skipped", command: "a command, 6 bytes", reason: "ticket 12" },
  });

  // Neither a replay nor a new member applies the command, although their programs now could.
  const addresses = await addressesFor(4);
  const added = new Member(addresses[3] ?? expect.fail());
  for (const member of [...members, added]) {
    member.error = undefined;
    await member.restart();
  }
  const flags = ["--group", `${GROUP}`, "--endpoints", first.at.address, "--deadline-ms", "60000"];
  await expect
    .poll(
      async () =>
        (await runInProcess("member", "add", "4", added.at.address, ...flags)).status === 0 ||
        added.host.group(GROUP) !== undefined,
    )
    .toBe(true);
  await expectTexts([...members, added], "ab");
});

test("a replica that cannot apply an entry fetches the state of a leader that could", async () => {
  const members = await poisoned([undefined, undefined, POISONED]);
  const [, , third = expect.fail()] = members;
  await expect
    .poll(async () => {
      if (third.standing === "failed") await third.restart();
      return third.text;
    })
    .toBe("apoison");
  await members[0]?.write("b");
  await expectTexts(members, "apoisonb");
});

test("a restart tries the entry again, unless the replica has promised not to", async () => {
  const members = await poisoned([POISONED, POISONED, POISONED]);
  const [first = expect.fail(), second = expect.fail(), third = expect.fail()] = members;
  const index = await untilHeld(members);
  await askToPromise(first, BigInt(index));
  for (const member of members) {
    member.error = undefined;
    await member.restart();
  }
  await expectTexts([second, third], "apoison");
  await expect.poll(() => first.standing).toBe("held");
  expect(first.text).toBe("a");
  await expect
    .poll(async () => (await skip(first, index)).lines.join())
    .toContain("is not skipped, because a node has applied it");
  await expectTexts(members, "apoison");
});

test("a replica that is applying an entry does not promise to skip it", async () => {
  const [member = expect.fail()] = await started([undefined]);
  const standings: EntryStanding[] = [];
  member.whileApplying = async (index) => void standings.push(await askToPromise(member, index));
  // The entry is new in the first run, and replayed in the second.
  await member.restart();
  await member.write("poison");
  await member.stop();
  rmSync(join(member.dataDir, "groups", `${GROUP}`, "applied"));
  await member.restart();
  await member.write("b");
  expect(new Set(standings)).toEqual(new Set([EntryStanding.APPLYING]));
  expect(existsSync(join(member.dataDir, "groups", `${GROUP}`, "skipped-entries.json"))).toBe(false);
});

test("an entry that was applied before a restart cannot be skipped", async () => {
  const [member = expect.fail()] = await started([undefined]);
  await member.write("poison");
  member.error = POISONED;
  await member.restart();
  const index = await untilHeld([member]);
  const advice = (await runInProcess("doctor", "--endpoints", member.at.address)).lines.join("\n");
  expect(advice).toContain("has applied it before");
  expect(advice).not.toContain("skip-entry");
  expect(await skip(member, index)).toMatchObject({
    status: 2,
    notes: expect.stringContaining("has been applied"),
  });
  member.error = undefined;
  await member.restart();
  await expectTexts([member], "apoison");
});

test("no replica fetches the state of a leader that waits in front of the entry too", async () => {
  const members = await started([undefined, undefined, undefined]);
  const [first = expect.fail(), ...others] = members;
  await first.write("poison");
  await expectTexts(members, "apoison");
  await Promise.all(members.map((member) => member.stop()));
  for (const { dataDir } of others) rmSync(join(dataDir, "groups", `${GROUP}`, "applied"));
  for (const member of members) {
    member.error = POISONED;
    await member.restart();
  }
  const index = await untilHeld(members);
  expect(await skip(first, index)).toMatchObject({
    status: 2,
    notes: expect.stringContaining("has been applied"),
  });
  first.error = undefined;
  await first.restart();
  await expectTexts(members, "apoison");
});

test("a full disk is not blamed on the entry", async () => {
  const [member = expect.fail()] = await poisoned([
    Object.assign(new Error("no space"), { code: "ENOSPC", syscall: "write" }),
  ]);
  for (let starts = 0; starts < 5; starts += 1) {
    await member.restart();
    await expect.poll(() => member.standing).not.toBe("running");
    expect(member.standing).toBe("failed");
  }
});

test("a write that overflows the stack on some replicas is kept, and one that does on all fails", async () => {
  const members = await addressesFor(3);
  const descend = (): number => descend() + 1;
  const replicas = await Promise.all(
    members.map((at) => {
      const machine = defineMachine({
        initial: { writes: 0 },
        commands: {
          write: {
            input: z.array(z.bigint()),
            apply: (state, tooDeepFor) => (tooDeepFor.includes(at.id) ? descend() : ++state.writes),
          },
        },
        queries: { writes: ({ writes }) => writes },
      });
      const callBudget = { defaultDeadlineMs: 60_000 };
      return startNode(at, { clusterId: "deep", members, machine, callBudget, tickIntervalMs: 30 });
    }),
  );
  const [one = expect.fail()] = replicas;
  const expectWrites = (count: number) =>
    expect
      .poll(() => Promise.all(replicas.map(({ queries }) => queries.writes())))
      .toEqual([count, count, count]);
  await one.commands.write([]);
  const ids = members.map(({ id }) => id);
  await one.commands.write(ids.filter((id) => id !== one.node.leaderId));
  await expectWrites(2);
  await one.commands.write([one.node.leaderId ?? 1n]);
  await expectWrites(3);

  await expect(one.commands.write(ids)).rejects.toThrow("all replicas have skipped it");
  expect(await one.commands.write([])).toBe(4);
  await expectWrites(4);
});
