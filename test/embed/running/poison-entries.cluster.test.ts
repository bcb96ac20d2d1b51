// Entries that stop a replica at every start, in real hosts with real files: how they are reported, and how operators get past
// them without making the replicas differ.

import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { groupDialer } from "../../../src/client/connections/group-dialer.js";
import { ConnectDialer } from "../../../src/client/connections/peer-dialer.js";
import type { RaftHost } from "../../../src/embed/host/raft-host.js";
import { RaftAdminService, SkipEntryStepRequest_Step as Step } from "../../../src/gen/service_pb.js";
import type { RaftNodeError } from "../../../src/node/errors.js";
import type { Command } from "../../../src/node/ports.js";
import { callUnary } from "../../../src/services/unary.js";
import { runInProcess } from "../../cli/recorded-output.js";
import { addressesFor, type TestAddress } from "../../services/nodes.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { TextStateMachine } from "../../support/text-state-machine.js";
import { SHARD, start } from "./hosts.js";

const GROUP = 7;
const OTHER_GROUP = 8;
const POISONED = new Error("poisoned");

class Member {
  readonly dataDir = temporaryFolder();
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
    const { error } = this;
    class Machine extends TextStateMachine {
      override apply(commands: readonly Command[], index: bigint): ReturnType<TextStateMachine["apply"]> {
        if (error && commands.some(({ data }) => Buffer.from(data).toString() === "poison")) throw error;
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

/** Starts the nodes of two groups. The first one has the commands "a" and "poison", which it cannot get past. */
async function poisoned(errors: readonly (Error | undefined)[]): Promise<Member[]> {
  const addresses = await addressesFor(errors.length);
  const members = addresses.map((at, n) => new Member(at, errors[n]));
  await Promise.all(members.map((member) => member.restart()));
  for (const id of [GROUP, OTHER_GROUP])
    await Promise.all(members.map(({ host }) => host.createGroup({ id, members: addresses })));
  const leaderOf = (): Member | undefined => members.find(({ host }) => host.group(GROUP)?.node.isLeader);
  await members[0]?.write("a");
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
    new RegExp(`waits in front of it\\s+→ .*placement-center skip-entry ${index} --group ${GROUP}`),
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
  const dialer = new ConnectDialer({});
  onTestFinished(() => dialer.close());
  const transport = groupDialer(dialer, BigInt(GROUP)).dial(first.at.address);
  const request = { step: Step.PROMISE, nodeId: first.at.id, clusterId: "broker", index: BigInt(index) };
  await callUnary(transport, RaftAdminService.method.skipEntryStep, request, {});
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
