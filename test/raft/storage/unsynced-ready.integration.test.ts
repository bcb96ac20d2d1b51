// A RawNode on LmdbStorage refuses to count a write that the log has not flushed.

import { expect, onTestFinished, test } from "vitest";
import {
  InvariantViolation,
  newConfState,
  newSnapshot,
  RawNode,
  type Ready,
} from "../../../src/raft/core/index.js";
import type { LogWrite } from "../../../src/raft/runtime/ports/log.js";
import { LmdbStorage } from "../../../src/raft/storage/lmdb-storage.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { bytes } from "../../support/test-node.js";

interface Node {
  readonly log: LmdbStorage;
  readonly raft: RawNode;
}

async function settle({ log, raft }: Node): Promise<void> {
  while (raft.hasReady()) {
    const ready = raft.ready();
    await log.append(ready);
    raft.advance(ready);
  }
}

function bootstrap({ raft }: Node): void {
  raft.restore(newSnapshot(1n, 1n, newConfState({ voters: [1n] })));
}

const campaign = ({ raft }: Node): unknown => raft.campaign();
const propose = ({ raft }: Node): unknown => raft.propose(bytes(""), bytes("x"));

/** Returns a node that has handled these inputs correctly. */
async function nodeAfter(...inputs: ((node: Node) => unknown)[]): Promise<Node> {
  const log = await LmdbStorage.open({
    dir: temporaryFolder(),
    clusterId: "test",
    nodeId: 1n,
    snapshots: "inline",
  });
  onTestFinished(() => log.close());
  const node = { log, raft: new RawNode({ id: 1n, randomInt: (min) => min }, log.storage) };
  for (const input of inputs) {
    input(node);
    await settle(node);
  }
  return node;
}

function withoutNumber({ snapshot, entries, hardState }: Ready): LogWrite {
  return { snapshot, entries, hardState, mustSync: false };
}

test.each([
  { what: "a snapshot", before: [], input: bootstrap },
  { what: "a vote", before: [bootstrap], input: campaign },
  { what: "entries", before: [bootstrap, campaign], input: propose },
])("a Ready with $what is refused until its write is durable", async ({ before, input }) => {
  for (const toWrite of [(ready: Ready): LogWrite => ready, withoutNumber]) {
    const node = await nodeAfter(...before);
    const { log, raft } = node;
    input(node);
    const ready = raft.ready();
    const written = log.append(toWrite(ready));
    expect(() => raft.advance(ready)).toThrow(InvariantViolation);
    expect(() => raft.onPersistReady(ready.number)).toThrow("await log.append(ready)");
    await written;
    expect(() => raft.advance(ready)).not.toThrow();
  }
});

test("a Ready without mustSync is accepted while it is being written", async () => {
  const node = await nodeAfter(bootstrap, campaign);
  const { log, raft } = node;
  propose(node);
  const first = raft.ready();
  await log.append(first);
  raft.onPersistReady(first.number);
  for (const commit of [3n, undefined]) {
    const ready = raft.ready();
    expect([ready.mustSync, ready.hardState?.commit]).toEqual([false, commit]);
    void log.append(ready);
    expect(() => raft.advance(ready)).not.toThrow();
  }
});

test("a durable Ready is accepted while a later one is being written", async () => {
  const node = await nodeAfter(bootstrap, campaign);
  const { log, raft } = node;
  const write = (): { readonly number: number; readonly written: Promise<void> } => {
    propose(node);
    const ready = raft.ready();
    const written = log.append(ready);
    raft.advanceAppendAsync(ready);
    return { number: ready.number, written };
  };
  const first = write();
  // The first batch has begun after this, so the second Ready gets another.
  await Promise.resolve();
  const second = write();
  await first.written;
  raft.onPersistReady(first.number);
  expect(raft.status().hardState.commit).toBe(3n);
  expect(() => raft.onPersistReady(second.number)).toThrow(InvariantViolation);
  await second.written;
});
