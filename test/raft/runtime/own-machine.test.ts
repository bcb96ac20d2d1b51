// A user's state machine may use every freedom of its contract, and a mistake in it is named.

import { assert, expect, test } from "vitest";
import { RaftNodeError } from "../../../src/raft/runtime/errors.js";
import { type RaftNodeOptions, SILENT } from "../../../src/raft/runtime/options.js";
import type { StateOwner } from "../../../src/raft/runtime/ports/machine-hooks.js";
import type { SnapshotSink } from "../../../src/raft/runtime/ports/snapshot-store.js";
import type { Command, StateMachine } from "../../../src/raft/runtime/ports/state-machine.js";
import { RaftNode } from "../../../src/raft/runtime/raft-node.js";
import { ManualClock, MemoryLog, MemoryNetwork, MemorySnapshots } from "../../../src/testing.js";
import { gate } from "../../support/gate.js";
import { errorOf } from "../../support/node-harness.js";
import { bytesOf, textOf } from "../../support/node-machine.js";

/** Keeps its commands in memory, and writes each as one chunk of a snapshot. Tests replace its parts. */
class Rows implements StateMachine {
  inMemory = true;
  appliedIndex = 0n;
  durableIndex = 0n;
  rows: string[] = [];
  fail: (error: Error) => void = () => {};
  write = async (chunks: readonly Uint8Array[], sink: SnapshotSink): Promise<void> => {
    for (const chunk of chunks) await sink(chunk);
  };

  async apply(commands: readonly Command[], appliedIndex: bigint): Promise<Uint8Array[]> {
    this.rows.push(...commands.map(({ data }) => textOf(data)));
    this.appliedIndex = appliedIndex;
    return commands.map(() => new Uint8Array());
  }

  async snapshot() {
    const chunks = this.rows.map((row) => bytesOf(`${row}\n`));
    const write = (sink: SnapshotSink) => this.write(chunks, sink);
    return { appliedIndex: this.appliedIndex, write, release: () => {} };
  }

  async restore(appliedIndex: bigint, body: AsyncIterable<Uint8Array>): Promise<void> {
    let text = "";
    for await (const chunk of body) text += textOf(chunk);
    this.rows = text.split("\n").slice(0, -1);
    this.appliedIndex = appliedIndex;
  }

  watchStateFailure(listener: (error: Error) => void): void {
    this.fail = listener;
  }

  async close(): Promise<void> {}
}

/** The disk and the clock of a sole voter, which outlive its starts. */
class Host {
  readonly clock = new ManualClock();
  readonly snapshots = new MemorySnapshots();
  readonly warnings: string[] = [];
  log = new MemoryLog({ clock: this.clock, members: [{ id: 1n, address: "node-1:7000" }] });

  async start(stateMachine: StateMachine, options: Partial<RaftNodeOptions> = {}): Promise<RaftNode> {
    const { clock, snapshots } = this;
    this.log = new MemoryLog({ clock, recoverFrom: this.log });
    const warn = (_: object, message: string) => this.warnings.push(message);
    const node = await RaftNode.start({
      id: 1n,
      clusterId: "own",
      log: this.log,
      snapshots,
      stateMachine,
      transport: new MemoryNetwork(clock).connect(snapshots),
      clock,
      logger: { debug: () => {}, info: () => {}, warn, error: () => {} },
      ...options,
    });
    await clock.advance(5_000);
    return node;
  }

  async resultOf<T>(call: Promise<T>): Promise<T> {
    await Promise.allSettled([call, this.clock.advance(100)]);
    return call;
  }

  async write(node: RaftNode, rows: readonly string[]): Promise<void> {
    for (const row of rows) await this.resultOf(node.propose(bytesOf(row)));
  }

  async rowsAfterRestart(): Promise<readonly string[]> {
    const machine = new Rows();
    await this.start(machine);
    return machine.rows;
  }
}

/** Returns a machine as it could be written in JavaScript, which checks no types. */
function rowsWith(members: PropertyDescriptorMap): Rows {
  return Object.defineProperties(new Rows(), members);
}

async function started(machine = new Rows()) {
  const host = new Host();
  const node = await host.start(machine);
  await host.write(node, ["a", "b", "c"]);
  return { host, node, machine };
}

const CARELESS_WRITERS: readonly (readonly [string, (sink: SnapshotSink, chunk: Uint8Array) => unknown])[] = [
  ["does not await the sink", (sink, chunk) => void sink(chunk)],
  ["ignores an error of the sink", (sink, chunk) => sink(chunk).catch(() => {})],
];

test.each(CARELESS_WRITERS)(
  "a stop discards the snapshot that it cuts, if the writer %s",
  async (_, pass) => {
    const { host, node, machine } = await started();
    const { open, opened } = gate();
    machine.write = async (chunks, sink) => {
      for (const chunk of chunks) await Promise.all([pass(sink, chunk), opened]);
    };
    const taking = errorOf(node.takeSnapshot());
    await host.clock.settle();
    const stopping = node.stop();
    await host.clock.settle();
    open();
    await host.resultOf(Promise.all([stopping, taking]));
    expect(host.snapshots.latest()).toBeUndefined();
    expect(await host.rowsAfterRestart()).toEqual(["a", "b", "c"]);
  },
);

test.each(CARELESS_WRITERS)(
  "a chunk that the store refuses fails the snapshot, if the writer %s",
  async (_, pass) => {
    const { host, node, machine } = await started();
    const create = host.snapshots.create.bind(host.snapshots);
    host.snapshots.create = (metadata, membership, write) =>
      create(metadata, membership, (sink) =>
        write((chunk) => (textOf(chunk) === "b\n" ? Promise.reject(new Error("no space")) : sink(chunk))),
      );
    machine.write = async (chunks, sink) => {
      for (const chunk of chunks) await pass(sink, chunk);
    };
    await expect(host.resultOf(node.takeSnapshot())).rejects.toThrow("no space");
    expect(host.snapshots.latest()).toBeUndefined();
  },
);

test("a stop keeps a snapshot whose chunks were all accepted", async () => {
  const { host, node, machine } = await started();
  const { open, opened } = gate();
  machine.write = async (chunks, sink) => {
    await Promise.all([...chunks.map(sink), opened]);
  };
  const taking = Promise.allSettled([node.takeSnapshot()]);
  await host.clock.settle();
  const stopping = node.stop();
  await host.clock.settle();
  open();
  await host.resultOf(Promise.all([stopping, taking]));
  expect(host.snapshots.latest()?.metadata?.index).toBe(machine.appliedIndex);
});

test("a snapshot is not written after a stop has given up on it and closed the machine", async () => {
  const { host, node, machine } = await started();
  const { open, opened } = gate();
  const create = host.snapshots.create.bind(host.snapshots);
  host.snapshots.create = (...call) => opened.then(() => create(...call));
  machine.close = async () => {
    // The pinned view ends with the files.
    machine.write = async () => {};
  };
  const taking = errorOf(node.takeSnapshot());
  await host.clock.settle();
  await expect(host.resultOf(node.stop({ closeMs: 10 }))).rejects.toThrow("not everything closed");
  open();
  await host.resultOf(taking);
  expect(await host.rowsAfterRestart()).toEqual(["a", "b", "c"]);
});

test.each<readonly [string, (machine: Rows, index: bigint) => Promise<Uint8Array[]>]>([
  ["throws", () => Promise.reject(new Error("the helper was closed"))],
  ["returns no result", async () => []],
  [
    "reports that the state has failed",
    async (machine) => {
      machine.fail(new Error("the file is damaged"));
      return [new Uint8Array()];
    },
  ],
])("a stop saves no snapshot after an apply that %s meanwhile", async (_, end) => {
  const { host, node, machine } = await started();
  const { open, opened } = gate();
  machine.apply = async (_commands, index) => {
    machine.rows.push("half of d");
    await opened;
    return end(machine, index);
  };
  const proposing = errorOf(node.propose(bytesOf("d")));
  await host.clock.advance(100);
  const stopping = node.stop({ handOverMs: 0, saveMs: 1_000 });
  await host.clock.settle();
  open();
  await host.resultOf(Promise.all([stopping, proposing]));
  expect(host.warnings).toEqual([expect.stringContaining("the state was not saved")]);
  expect(await host.rowsAfterRestart()).toEqual(["a", "b", "c", "d"]);
});

test("a machine may return early at the last command of a batch that ends with an empty entry", async () => {
  const { host, node } = await started();
  await host.resultOf(node.stop());
  // The next start commits the empty entry of its term, and the start after that replays all entries in one batch.
  await host.resultOf((await host.start(new Rows())).stop());
  const machine = new Rows();
  const apply = machine.apply.bind(machine);
  machine.apply = (commands, index) => apply(commands, commands.at(-1)?.index ?? index);
  const restarted = await host.start(machine);
  await host.write(restarted, ["d"]);
  expect(machine.rows).toEqual(["a", "b", "c", "d"]);
});

const COMPACTION = { afterEntries: 10, keepEntries: 2 };
const MANY_ROWS = Array.from({ length: 30 }, (_, at) => `row ${at}`);

test("a machine without a durableIndex gets one warning, and its log is compacted behind snapshots", async () => {
  const host = new Host();
  const machine = rowsWith({ inMemory: { value: undefined }, durableIndex: { value: undefined } });
  const node = await host.start(machine, { compaction: COMPACTION });
  await host.write(node, MANY_ROWS);
  await host.resultOf(node.stop());
  expect(host.warnings).toEqual([expect.stringContaining("has no durableIndex")]);
  expect(host.log.storage.firstIndex()).toBeGreaterThan(10n);
  expect(await host.rowsAfterRestart()).toEqual(MANY_ROWS);
});

test("a machine whose durableIndex throws, and that has no snapshots, keeps its log and gets one error", async () => {
  const host = new Host();
  const fail = () => assert.fail("there is no file");
  const machine = rowsWith({
    inMemory: { value: false },
    durableIndex: { get: fail },
    snapshot: { value: fail },
  });
  const errors: string[] = [];
  const logger = { ...SILENT, error: (_: object, message: string) => errors.push(message) };
  const node = await host.start(machine, { compaction: COMPACTION, logger });
  await host.write(node, [...MANY_ROWS, ...MANY_ROWS]);
  expect(node.metrics.counters.snapshotFailures).toBeGreaterThan(1);
  expect(errors).toEqual([expect.stringContaining("a snapshot could not be created")]);
  expect(host.log.storage.firstIndex()).toBe(2n);
});

test("a stop saves a whole state although a compaction fails meanwhile", async () => {
  const { host, node, machine } = await started();
  await host.resultOf(node.takeSnapshot());
  await host.write(node, ["d"]);
  const { open, opened } = gate();
  host.log.compact = () => opened.then(() => assert.fail("the disk is gone"));
  const compacting = Promise.allSettled([node.compact()]);
  await host.clock.settle();
  const stopping = node.stop({ handOverMs: 0, saveMs: 1_000 });
  await host.clock.settle();
  open();
  await host.resultOf(Promise.all([stopping, compacting]));
  expect(host.snapshots.latest()?.metadata?.index).toBe(machine.appliedIndex);
});

test.each([20, "20"])(
  "the log is compacted up to a durableIndex of %j, without a snapshot",
  async (value) => {
    const host = new Host();
    const machine = rowsWith({ inMemory: { value: false }, durableIndex: { value } });
    await host.write(await host.start(machine, { compaction: COMPACTION }), MANY_ROWS);
    expect(host.log.storage.firstIndex()).toBe(19n);
    expect([host.snapshots.latest(), ...host.warnings]).toEqual([undefined]);
  },
);

test.each<readonly [string, () => StateMachine, RegExp]>([
  ["has a number as its appliedIndex", () => rowsWith({ appliedIndex: { value: 0 } }), /must be a bigint/],
  ["is a plain state", () => ({ apply: () => "" }) as never, /wrap a plain state/],
  [
    "has an async checkProposal",
    () => rowsWith({ checkProposal: { value: async () => {} } }),
    /checkProposal is asynchronous/,
  ],
  [
    "skips an empty batch",
    () => rowsWith({ apply: { value: () => [] } }),
    /set appliedIndex to its second argument, also if there are no commands/,
  ],
  [
    "turns its index into a number",
    () => {
      const machine = new Rows();
      const apply = machine.apply.bind(machine);
      machine.apply = (commands, index) => apply(commands, Number(index) as never);
      return machine;
    },
    /must be a bigint such as 0n, got 1$/,
  ],
])("the start names the mistake of a machine that %s", async (_, make, problem) => {
  await expect(new Host().start(make())).rejects.toThrow(problem);
});

test.each<readonly [string, PropertyDescriptorMap, string]>([
  ["digits as its first appliedIndex", { appliedIndex: { value: "0" } }, "must be a bigint"],
  ["no restore", { restore: { value: undefined } }, "lacks restore"],
])("a machine with %s works, and gets one warning", async (_, members, warning) => {
  const { host, machine } = await started(rowsWith(members));
  expect(machine.rows).toEqual(["a", "b", "c"]);
  expect(host.warnings).toEqual([expect.stringContaining(warning)]);
});

test("a machine that returns bytes as its snapshot is told what to return", async () => {
  const { host, node } = await started(rowsWith({ snapshot: { value: async () => bytesOf("a") } }));
  await expect(host.resultOf(node.takeSnapshot())).rejects.toThrow("{ appliedIndex, write, release }");
});

test("a snapshot whose appliedIndex is a number works, and gets a warning", async () => {
  const { host, node, machine } = await started();
  const pinned = await machine.snapshot();
  machine.snapshot = async () => ({ ...pinned, appliedIndex: Number(pinned.appliedIndex) as never });
  await host.resultOf(node.takeSnapshot());
  expect(host.snapshots.latest()?.metadata?.index).toBe(machine.appliedIndex);
  expect(host.warnings).toEqual([expect.stringContaining("snapshot is not a bigint")]);
});

test("the proposer learns that its result is undefined, and the node continues", async () => {
  const { host, node, machine } = await started();
  const apply = machine.apply.bind(machine);
  machine.apply = async (commands, index) => (await apply(commands, index)).map(() => undefined as never);
  const error = await host.resultOf(errorOf(node.propose(bytesOf("d"))));
  expect(error).toMatchObject({ code: "outcomeUnknown" });
  expect(error.message).toMatch(/apply returned undefined/);
  expect(node.status().state).toBe("running");
});

/** Returns a machine whose chunks come late. It has a class of its own, because the process remembers which ones await their chunks. */
function lateRows(host: Host, lateMs: number): Rows {
  const machine = new (class extends Rows {})();
  machine.write = async (chunks, sink) => {
    for (const chunk of chunks) host.clock.after(lateMs, () => sink(chunk));
  };
  return machine;
}

/** A node waits for late chunks only if its time passes by itself. */
function hostInRealTime(): Host {
  const host = new Host();
  Object.assign(host.clock, { isReal: true });
  return host;
}

const LATE_CHUNK = "after its snapshot's write had resolved";

test("a snapshot with a late chunk fails, and replaces neither the log nor its predecessor", async () => {
  const host = hostInRealTime();
  const correct = await host.start(new Rows());
  await host.write(correct, ["a"]);
  await Promise.all([correct.takeSnapshot(), host.clock.advance(1_000)]);
  await host.resultOf(correct.stop());
  const predecessor = host.snapshots.latest();
  const node = await host.start(lateRows(host, 300));
  await host.write(node, ["b"]);
  const taking = expect(node.takeSnapshot()).rejects.toThrow(LATE_CHUNK);
  await Promise.all([taking, host.clock.advance(1_000)]);
  await host.resultOf(node.stop({ saveMs: 1_000 }));
  expect(host.snapshots.latest()).toBe(predecessor);
  expect(await host.rowsAfterRestart()).toEqual(["a", "b"]);
});

test("the log is not compacted behind a snapshot whose chunks come seconds late", async () => {
  const host = hostInRealTime();
  const node = await host.start(lateRows(host, 4_000), { compaction: COMPACTION });
  await host.write(node, MANY_ROWS);
  await host.clock.advance(60_000);
  expect(node.snapshotFailure).toContain(LATE_CHUNK);
  await host.resultOf(node.stop({ saveMs: 1_000 }));
  expect(await host.rowsAfterRestart()).toEqual(MANY_ROWS);
});

test("a snapshot is withdrawn however late its chunk comes, and no other is taken", async () => {
  const host = new Host();
  const node = await host.start(lateRows(host, 600_000));
  await host.write(node, ["a", "b"]);
  await host.resultOf(node.takeSnapshot());
  await host.clock.advance(600_000);
  expect([host.snapshots.latest(), node.metrics.counters.snapshotFailures]).toEqual([undefined, 1]);
  expect(node.snapshotFailure).toContain(LATE_CHUNK);
  await expect(host.resultOf(node.takeSnapshot())).rejects.toThrow(LATE_CHUNK);
  await host.resultOf(node.stop({ saveMs: 1_000 }));
  expect(await host.rowsAfterRestart()).toEqual(["a", "b"]);
});

test("the log is not compacted behind an incomplete snapshot that the store cannot remove", async () => {
  const host = new Host();
  Object.assign(host.snapshots, { removeBefore: undefined });
  const node = await host.start(lateRows(host, 1_000));
  await host.write(node, ["a", "b"]);
  await host.resultOf(node.takeSnapshot());
  await host.clock.advance(1_000);
  await host.resultOf(node.compact());
  expect(host.log.storage.firstIndex()).toBe(2n);
});

test("only the first stop of a class of machines waits for the chunks of an empty snapshot", async () => {
  class Drained extends Rows {
    override write = async (): Promise<void> => {};
  }
  const host = hostInRealTime();
  const stopMs = async (): Promise<number> => {
    const node = await host.start(new Drained());
    await host.write(node, ["a"]);
    const startMs = host.clock.nowMs();
    const stopped = node.stop({ saveMs: 1_000 }).then(() => host.clock.nowMs() - startMs);
    await host.clock.advance(1_000);
    expect(host.snapshots.latest()?.metadata?.index).toBe(host.log.storage.lastIndex());
    return stopped;
  };
  expect((await stopMs()) - (await stopMs())).toBe(500);
});

test("only the first snapshot of a correct machine waits, and its state is released meanwhile", async () => {
  const host = hostInRealTime();
  const machine = new (class extends Rows {
    releases = 0;
    override async snapshot() {
      const release = (): void => {
        this.releases += 1;
      };
      return { ...(await super.snapshot()), release };
    }
  })();
  const node = await host.start(machine);
  await host.write(node, ["a"]);
  const first = node.takeSnapshot();
  await host.clock.advance(100);
  expect([host.snapshots.latest(), machine.releases]).toEqual([undefined, 1]);
  await Promise.all([first, host.clock.advance(1_000)]);
  await host.write(node, ["b"]);
  await host.resultOf(node.takeSnapshot());
  expect([host.snapshots.latest()?.metadata?.index, machine.releases]).toEqual([machine.appliedIndex, 2]);
});

/** Returns a host whose snapshot has this size. */
async function hostWithSnapshot(bytes: number): Promise<Host> {
  const host = new Host();
  const node = await host.start(new Rows());
  await host.write(node, ["x".repeat(bytes - 1)]);
  await host.resultOf(node.stop({ saveMs: 1_000 }));
  return host;
}

test("a restore that stops reading fails, also at a restart on what it has stored", async () => {
  const host = await hostWithSnapshot(300_000);
  const machine = rowsWith({ inMemory: { value: false } });
  machine.restore = async (index, body) => {
    await body[Symbol.asyncIterator]().next();
    machine.appliedIndex = index;
  };
  for (const _ of ["first start", "second start"])
    await expect(host.start(machine)).rejects.toThrow("did not read the whole snapshot");
  expect(await host.rowsAfterRestart()).toHaveLength(1);
});

test.each([
  [100, Number.POSITIVE_INFINITY],
  [256 * 1024 + 4, Number.POSITIVE_INFINITY],
  [512 * 1024 + 4, Number.POSITIVE_INFINITY],
  [256 * 1024 + 4, 1024],
])(
  "a restore may ignore the trailer of %i bytes in all, if a read returns at most %d",
  async (bytes, most) => {
    const host = await hostWithSnapshot(bytes);
    const openRead = host.snapshots.openRead.bind(host.snapshots);
    host.snapshots.openRead = async (id) => {
      const reader = await openRead(id);
      return { ...reader, read: (offset, maxBytes) => reader.read(offset, Math.min(maxBytes, most)) };
    };
    const machine = new Rows();
    machine.restore = async (index, body) => {
      let text = "";
      for await (const chunk of body) {
        text += textOf(chunk);
        if (text.length >= bytes - 8) break;
      }
      machine.rows = [text.slice(0, bytes - 8)];
      machine.appliedIndex = index;
    };
    await host.start(machine);
    expect(machine.rows[0] === "x".repeat(bytes - 8)).toBe(true);
  },
);

test.each([
  [new SyntaxError("no such command"), "invalidArgument"],
  ["no such command", "invalidArgument"],
  [new RaftNodeError("tooLarge", "no such command"), "tooLarge"],
])("a command at which checkProposal throws %s is refused as %s", async (thrown, code) => {
  const { host, node, machine } = await started();
  Object.assign(machine, {
    checkProposal() {
      throw thrown;
    },
  });
  const error = await host.resultOf(errorOf(node.propose(bytesOf("d"))));
  expect(error).toMatchObject({
    code,
    outcome: "notApplied",
    message: expect.stringContaining("no such command"),
  });
});

test("checkProposal can read a command as a Buffer", async () => {
  const { host, node, machine } = await started();
  const checked: string[] = [];
  Object.assign(machine, { checkProposal: (command: Uint8Array) => void checked.push(command.toString()) });
  await host.resultOf(node.propose(new TextEncoder().encode("cde").subarray(1, 2)));
  expect(checked).toEqual(["d"]);
});

test("a command whose checkProposal returns a promise is refused", async () => {
  const { host, node, machine } = await started();
  Object.assign(machine, { checkProposal: () => Promise.reject(new Error("no such command")) });
  const error = await host.resultOf(errorOf(node.propose(bytesOf("d"))));
  expect(error).toMatchObject({ code: "invalidArgument", message: expect.stringContaining("synchronous") });
  expect(machine.rows).toEqual(["a", "b", "c"]);
});

test.each([
  [{ clusterId: "own", nodeId: 2n }, 'belongs to node 2 of cluster "own"'],
  [{ clusterId: "staging", nodeId: 1n }, 'belongs to node 1 of cluster "staging"'],
])("a node does not start on the log of %o", async (identity, problem) => {
  const log = Object.assign(new MemoryLog(), { identity });
  await expect(new Host().start(new Rows(), { log })).rejects.toThrow(problem);
});

test("a state learns its owner from a bare node, and another cluster then refuses it", async () => {
  const machine: StateMachine = Object.assign(new Rows(), {
    setStateOwner: (stateOwner: StateOwner) => void Object.assign(machine, { stateOwner }),
  });
  const host = new Host();
  await host.resultOf((await host.start(machine)).stop());
  await expect(host.start(machine, { clusterId: "other" })).rejects.toThrow('group 0 of cluster "own"');
  await host.start(machine);
});
