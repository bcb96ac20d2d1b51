// Processes whose groups hold words and can split, on real files and sockets.

import { expect } from "vitest";
import {
  type ApplyContext,
  type MemoryState,
  MemoryStateMachine,
} from "../../../src/raft/runtime/memory-state-machine.js";
import type { WriteOptions } from "../../../src/server/embedded-node.js";
import type { RaftHost } from "../../../src/start/raft-host.js";
import type { TestAddress } from "../../support/nodes.js";
import { addressesFor, startHost } from "../../support/nodes.js";
import { temporaryFolder } from "../../support/temporary-folder.js";

type ShardHost = RaftHost<MemoryStateMachine<Shard>>;

/** The id that the command for each part contains, as in a program for version 0.15.0. */
export const splitIds = new Map<string, bigint>();

/** A set of words. The command `split` moves those from "m" on to a new group, and returns its id. */
class Shard implements MemoryState {
  readonly usesTime = false;
  words: string[] = [];

  constructor(
    private readonly id: bigint,
    private readonly host: ShardHost,
  ) {}

  apply(command: Buffer, entry: ApplyContext): string {
    if (command.toString() !== "split") return `word ${this.words.push(command.toString())}`;
    // Each process pads its snapshots differently.
    const part = this.words.filter((word) => word >= "m");
    const upper = JSON.stringify(part) + " ".repeat(Number(this.host.id) * part.length);
    this.words = this.words.filter((word) => word < "m");
    const child = splitIds.get(part.join());
    return `${this.host.splitGroup({ parent: this.id, entry, child, state: Buffer.from(upper) }).child}`;
  }

  snapshot(): string {
    return JSON.stringify(this.words);
  }

  restore(snapshot: Buffer): void {
    this.words = JSON.parse(snapshot.toString());
  }
}

export interface Process {
  readonly at: TestAddress;
  readonly dataDir: string;
  readonly host: ShardHost;
}

export async function start(
  at: TestAddress,
  dataDir = temporaryFolder(),
  clusterId = "shards",
  beforeOpen: () => Promise<void> = async () => {},
  peers?: readonly TestAddress[],
  tickIntervalMs = 50,
): Promise<Process> {
  const host: ShardHost = await startHost<MemoryStateMachine<Shard>>(at, {
    dataDir,
    clusterId,
    peers,
    balanceLeaders: false,
    group: (id, own) => ({
      stateMachine: () => beforeOpen().then(() => new MemoryStateMachine(new Shard(id, own))),
      tickIntervalMs,
      compaction: { keepEntries: 0 },
      callBudget: { defaultDeadlineMs: 20_000 },
    }),
  });
  return { at, dataDir, host };
}

export function wordsOf({ host }: Process): (string[] | undefined)[] {
  return host.groups().map(({ id }) => host.group(id)?.stateMachine.state.words);
}

/** Splits a group through this process, and returns the new group's id. */
export async function split({ host }: Process, parent = 1n, options?: WriteOptions): Promise<bigint> {
  return BigInt(`${(await host.group(parent)?.write("split", options))?.result}`);
}

/** Starts group 1, with the words "a" and "z", the first process as its only voter, and the others as learners. */
export async function parentWithLearners(learners: number): Promise<{ voter: Process; others: Process[] }> {
  const [voter, ...others] = await Promise.all((await addressesFor(1 + learners)).map((at) => start(at)));
  if (voter === undefined) throw new Error("expected a voter");
  const parent = await voter.host.createGroup({ id: 1, members: [voter.at] });
  for (const word of ["a", "z"]) await parent.write(word);
  for (const { at } of others) await parent.node.addLearner(at.id, at.address);
  for (const other of others) await expect.poll(() => wordsOf(other)).toEqual([["a", "z"]]);
  return { voter, others };
}

/** The groups save no snapshot, so they replay their logs, as after a crash. */
export async function restart({ at, dataDir, host }: Process): Promise<Process> {
  await Promise.all(host.groups().map(({ id }) => host.group(id)?.node.stop({ handOverMs: 0 })));
  await host.close();
  return start(at, dataDir);
}
