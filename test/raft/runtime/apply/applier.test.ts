// Tests how committed entries reach the state machine: each step waits for the previous one, and none follows a halt. The core,
// the log and the state machine record their calls.

import { describe, expect, test, vi } from "vitest";
import type { Entry } from "../../../../src/gen/eraftpb_pb.js";
import { encodeConfChange } from "../../../../src/raft/core/confchange/conf-change.js";
import { MemoryStorage } from "../../../../src/raft/core/log/memory-storage.js";
import { newConfState, newEntry, newNormalEntry, newSnapshot } from "../../../../src/raft/core/messages.js";
import { RawNode } from "../../../../src/raft/core/raw-node.js";
import { Applier, type ApplierParts } from "../../../../src/raft/runtime/apply/applier.js";
import { fromRecord } from "../../../../src/raft/runtime/membership/membership.js";
import { NodeMetrics } from "../../../../src/raft/runtime/metrics.js";
import type { SnapshotReader } from "../../../../src/raft/runtime/ports/snapshot-store.js";
import type { CommandFormats } from "../../../../src/raft/runtime/ports/state-machine.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";
import { delay } from "../../../../src/util/delay.js";
import { BusyClock } from "../../../support/busy-clock.js";
import { change } from "../../../support/conf-changes.js";
import { gate } from "../../../support/gate.js";
import { bootstrapMembership } from "../../../support/node-harness.js";
import { MemoryLog } from "../../../support/node-log.js";
import { bytesOf, NotebookMachine, textOf } from "../../../support/node-machine.js";

const command = (index: bigint) => newNormalEntry(2n, index, bytesOf(`c${index}`));
const snapshotAt = (index: bigint) => newSnapshot(index, 2n, newConfState({ voters: [1n] }));

function confChange(index: bigint, text = "l2"): Entry {
  const { entryType, data } = encodeConfChange(change(text));
  return newEntry(entryType, 2n, index, data, new Uint8Array());
}

/** Creates the applier of a single-node group that has applied index 1. The step named `held` blocks until `release` is called. */
function applierOf(held?: string, given: Partial<ApplierParts> = {}, clock = new ManualClock()) {
  const metrics = new NodeMetrics();
  const steps: string[] = [];
  const { open: release, opened } = gate();
  const step = async (name: string) => {
    steps.push(name);
    if (name === held) await opened;
  };
  const node = new RawNode(
    { id: 1n, randomInt: (min) => min },
    MemoryStorage.withConfState({ voters: [1n] }),
  );
  vi.spyOn(node, "advanceApplyTo").mockImplementation((index) => void steps.push(`core is at ${index}`));
  const log = MemoryLog.bootstrap(clock, undefined);
  log.saveMembership = ({ index }) => step(`save membership ${index}`);
  const machine = new NotebookMachine({ appliedIndex: 1n, commands: [] });
  const apply = machine.apply.bind(machine);
  machine.apply = (commands, upTo) => step(`apply up to ${upTo}`).then(() => apply(commands, upTo));
  const membership = fromRecord(bootstrapMembership([1n]));
  const body: SnapshotReader = {
    sizeBytes: 7,
    read: vi.fn(async () => new Uint8Array()),
    close: () => step("close body"),
  };
  const applier = new Applier(
    { clock, metrics, fail: (error) => steps.push(`fail: ${error}`) },
    {
      node,
      log,
      stateMachine: machine,
      maxBatchEntries: 2,
      membership: () => membership,
      openBody: ({ metadata }) => step(`open body ${metadata?.index}`).then(() => body),
      restore: ({ metadata }) => step(`restore ${metadata?.index}`).then(() => membership),
      applyMonitor: { ended: () => {} },
      observer: {
        entryApplied: ({ index }, result) => steps.push(`result ${index}: ${result && textOf(result)}`),
        membershipApplied: ({ index }) => steps.push(`adopt membership ${index}`),
        confChangeApplied: ({ index }, { kind }) => steps.push(`change ${index} is ${kind}`),
        snapshotApplied: ({ metadata }) => steps.push(`adopt snapshot ${metadata?.index}`),
        progressed: (index) => steps.push(`progressed to ${index}`),
      },
      ...given,
    },
  );
  return { applier, clock, metrics, steps, step, release, node, machine, body };
}

const reached = (index: number) => [`core is at ${index}`, `progressed to ${index}`];

interface Work {
  submit(scene: ReturnType<typeof applierOf>): void;
  readonly steps: readonly string[];
  readonly entriesApplied: number;
}

const WORK: Readonly<Record<string, Work>> = {
  "commands around an empty entry": {
    submit: ({ applier }) => applier.apply([newNormalEntry(2n, 2n), command(3n), command(4n)]),
    steps: [
      "apply up to 3",
      "result 2: undefined",
      "result 3: c3@3",
      ...reached(3),
      "apply up to 4",
      "result 4: c4@4",
      ...reached(4),
    ],
    entriesApplied: 3,
  },
  "commands of a state machine that returns early": {
    submit: ({ applier, machine }) => {
      const { apply } = machine;
      machine.apply = (commands) => apply(commands.slice(0, 1), commands[0]?.index ?? 0n);
      applier.apply([command(2n), command(3n)]);
    },
    steps: [
      "apply up to 2",
      "result 2: c2@2",
      ...reached(2),
      "apply up to 3",
      "result 3: c3@3",
      ...reached(3),
    ],
    entriesApplied: 2,
  },
  "a membership change before a command": {
    submit: ({ applier }) => applier.apply([confChange(2n), command(3n)]),
    steps: [
      "save membership 2",
      "adopt membership 2",
      "apply up to 2",
      "result 2: undefined",
      ...reached(2),
      "change 2 is changed",
      "apply up to 3",
      "result 3: c3@3",
      ...reached(3),
    ],
    entriesApplied: 2,
  },
  "an invalid membership change": {
    submit: ({ applier }) => applier.apply([confChange(2n, "r1")]),
    steps: ["apply up to 2", "result 2: undefined", ...reached(2), "change 2 is refused"],
    entriesApplied: 1,
  },
  "a snapshot": {
    submit: ({ applier }) => applier.restore(snapshotAt(9n), Promise.resolve()),
    steps: ["open body 9", "restore 9", "save membership 1", "adopt snapshot 9", ...reached(9)],
    entriesApplied: 0,
  },
};

describe.each(Object.entries(WORK))("%s", (_, work) => {
  const slowSteps = work.steps.filter((step) => /^(apply|save|open|restore)/.test(step));
  const until = (step: string) => work.steps.slice(0, work.steps.indexOf(step) + 1);

  async function heldAt(step: string) {
    const scene = applierOf(step);
    work.submit(scene);
    await scene.clock.settle();
    return scene;
  }

  test.each(slowSteps)("later steps wait for '%s'", async (step) => {
    const { clock, metrics, steps, release } = await heldAt(step);
    expect(steps).toEqual(until(step));
    release();
    await clock.settle();
    expect(steps).toEqual(work.steps);
    expect(metrics.counters.entriesApplied).toBe(work.entriesApplied);
  });

  test.each(slowSteps)("a halt waits for '%s', and nothing follows it", async (step) => {
    const { applier, clock, steps, release } = await heldAt(step);
    void applier.halt().then(() => steps.push("halted"));
    applier.apply([command(10n)]);
    await clock.settle();
    expect(steps).toEqual(until(step));
    release();
    await clock.settle();
    expect(steps).toEqual([...until(step), ...(step.startsWith("open") ? ["close body"] : []), "halted"]);
  });
});

test("commands in the state are not applied again, even if they are not durable", async () => {
  const { applier, clock, machine } = applierOf();
  machine.lazy = true;
  await machine.apply([command(2n)], 2n);
  applier.apply([command(2n), command(3n)]);
  await clock.settle();
  expect(machine.commands).toEqual(["c2", "c3"]);
});

test("a task passed to between() keeps its place among the entries", async () => {
  const { applier, clock, steps, step, release } = applierOf("apply up to 2");
  applier.apply([command(2n)]);
  applier.apply([command(3n)]);
  applier.between(
    () => step("between"),
    () => {},
  );
  applier.apply([command(4n)]);
  release();
  await clock.settle();
  expect(steps.filter((name) => /^(apply|between)/.test(name))).toEqual([
    "apply up to 2",
    "apply up to 3",
    "between",
    "apply up to 4",
  ]);
});

test("a between() task is abandoned if it is queued before or after a halt", async () => {
  const { applier, steps, step, release } = applierOf("apply up to 2");
  const between = (name: string) =>
    applier.between(
      () => step(`run ${name}`),
      () => steps.push(`abandon ${name}`),
    );
  applier.apply([command(2n)]);
  between("early");
  const halted = applier.halt();
  between("late");
  release();
  await halted;
  expect(steps.filter((name) => !name.startsWith("apply"))).toEqual(["abandon early", "abandon late"]);
});

test.each([
  { current: 2n, snapshot: undefined, isApplied: false },
  { current: 1n, snapshot: 2n, isApplied: false },
  { current: 1n, snapshot: 1n, isApplied: true },
])("a membership change at index 2 is applied only if it is new: %o", async (given) => {
  const membership = fromRecord({ ...bootstrapMembership([1n]), index: given.current });
  const { applier, clock, steps, node } = applierOf(undefined, { membership: () => membership });
  if (given.snapshot !== undefined) node.restore(snapshotAt(given.snapshot));
  applier.apply([confChange(2n)]);
  await clock.settle();
  expect(steps.includes("save membership 2")).toBe(given.isApplied);
  expect(steps).toContain("progressed to 2");
});

describe("snapshot restore", () => {
  test("waits until the log has the snapshot", async () => {
    const { applier, clock, steps } = applierOf();
    applier.restore(snapshotAt(9n), new Promise(() => {}));
    await clock.settle();
    expect(steps).toEqual([]);
  });

  test("skips a snapshot when the core has accepted a newer one", async () => {
    const { applier, clock, steps, node } = applierOf();
    node.restore(snapshotAt(10n));
    applier.restore(snapshotAt(9n), Promise.resolve());
    await clock.settle();
    expect(steps).toEqual([]);
  });

  test("restores the newer snapshot if it removes the body that is being opened", async () => {
    const { open: remove, opened: removed } = gate();
    const { applier, clock, steps, body, node } = applierOf(undefined, {
      openBody: async ({ metadata }): Promise<SnapshotReader> =>
        metadata?.index === 10n ? body : removed.then(() => Promise.reject(new Error("it is gone"))),
    });
    applier.restore(snapshotAt(9n), Promise.resolve());
    await clock.settle();
    node.restore(snapshotAt(10n));
    applier.restore(snapshotAt(10n), Promise.resolve());
    remove();
    await clock.settle();
    expect(steps).toEqual(["restore 10", "save membership 1", "adopt snapshot 10", ...reached(10)]);
  });

  test("reads into the buffer that the state machine provides", async () => {
    const memory = new Uint8Array(4);
    const sizes: number[] = [];
    const { applier, clock, body } = applierOf(undefined, {
      restore: async (_, given) => {
        sizes.push(given.sizeBytes);
        await given.read(3, 4, memory);
        return fromRecord(bootstrapMembership([1n]));
      },
    });
    applier.restore(snapshotAt(9n), Promise.resolve());
    await clock.settle();
    expect(sizes).toEqual([body.sizeBytes]);
    expect(body.read).toHaveBeenCalledExactlyOnceWith(3, 4, memory);
  });
});

describe("command duration", () => {
  /** `apply` submits `count` commands at once, each of which blocks for `commandMs`. */
  function timed(maxBatchEntries: number) {
    const { applier, clock, machine } = applierOf(undefined, { maxBatchEntries });
    const applyAtOnce = machine.apply;
    const apply = async (count: number, commandMs: number) => {
      machine.batches.length = 0;
      machine.apply = (commands, upTo) => {
        clock.jump(commands.length * commandMs);
        return applyAtOnce(commands, upTo);
      };
      applier.apply(Array.from({ length: count }, (_, at) => command(machine.appliedIndex + BigInt(at + 1))));
      await clock.settle();
      return machine.batches;
    };
    return { apply };
  }

  test("limits a batch to 10 ms, and grows it again when commands are fast", async () => {
    const { apply } = timed(24);
    expect(await apply(19, 3)).toEqual([16, 3]);
    expect(await apply(100, 0)).toEqual([6, 12, 24, 24, 24, 10]);
  });

  test("does not limit batches when the state machine waits without blocking", async () => {
    const { applier, clock, machine } = applierOf(undefined, { maxBatchEntries: 4 });
    const apply = machine.apply;
    machine.apply = (commands, upTo) => delay(clock, 100).then(() => apply(commands, upTo));
    applier.apply(Array.from({ length: 8 }, (_, at) => command(BigInt(at + 2))));
    await clock.advance(1_000);
    expect(machine.batches).toEqual([4, 4]);
  });

  test("the groups of a process share the time of a turn", async () => {
    const clock = new BusyClock();
    const applyOne = () => {
      const { applier, machine } = applierOf(undefined, {}, clock);
      const { apply } = machine;
      machine.apply = (commands, upTo) => {
        clock.jump(3);
        return apply(commands, upTo);
      };
      applier.apply([command(2n)]);
      return new Promise<void>((resolve, reject) => applier.between(async () => resolve(), reject));
    };
    const longestMs = await clock.longestTurnOf(() => Promise.all(Array.from({ length: 50 }, applyOne)));
    expect(longestMs).toBeLessThanOrEqual(30);
  });

  test("small batches do not raise the batch size", async () => {
    const { apply } = timed(1_000);
    for (let calls = 0; calls < 5; calls += 1) await apply(2, 0);
    expect(await apply(20, 0)).toEqual([16, 4]);
  });
});

describe("a state that allows a format above the release's newest", () => {
  const STOP = expect.stringMatching(/^fail: .*format 2, and this release reads only up to format 1/);

  /** The command at index 2 allows format 2. */
  function rolledBack(more: Partial<CommandFormats> = {}) {
    const stateMachine = new NotebookMachine({ appliedIndex: 1n, commands: [] });
    const commandFormats: CommandFormats = {
      newest: 1,
      get allowed() {
        return stateMachine.appliedIndex >= 2n ? 2 : 1;
      },
      allow: (format) => bytesOf(`c${format}`),
      ...more,
    };
    const given = { stateMachine: Object.assign(stateMachine, { commandFormats }) };
    return { ...applierOf(undefined, given), stateMachine, commandFormats };
  }

  test("stops the node before the machine gets the next command", async () => {
    const { applier, clock, steps, stateMachine } = rolledBack();
    applier.apply([command(2n), command(3n)]);
    await clock.settle();
    expect([steps, stateMachine.appliedIndex]).toEqual([[STOP], 2n]);
  });

  test("stops the node before it serves a snapshot with that state", async () => {
    const { applier, clock, steps } = rolledBack({ allowed: 2 });
    applier.restore(snapshotAt(5n), Promise.resolve());
    await clock.settle();
    expect(steps.at(-1)).toEqual(STOP);
    expect(steps).not.toContain("adopt snapshot 5");
  });

  test("is not assumed while allowed cannot be read", async () => {
    const { applier, clock, steps, commandFormats } = rolledBack();
    Object.defineProperty(commandFormats, "allowed", {
      get: () => expect.unreachable("the store is closed"),
    });
    applier.apply([command(2n), command(3n)]);
    await clock.settle();
    expect(steps.at(-1)).toBe("progressed to 3");
  });
});
