// Processes whose groups hold words and can split, on real files and sockets.

import { type MemoryState, MemoryStateMachine } from "../../../src/raft/runtime/memory-state-machine.js";
import { newChildId } from "../../../src/server/host/groups/child-id.js";
import type { RaftHost } from "../../../src/start/raft-host.js";
import type { TestAddress } from "../../support/nodes.js";
import { startHost } from "../../support/nodes.js";
import { temporaryFolder } from "../../support/temporary-folder.js";

type ShardHost = RaftHost<MemoryStateMachine<Shard>>;

/** The group that is split off group 1. */
export const CHILD = newChildId(1n, 2n);

/** The new group for each part, as a corrected program would choose it. A function is called inside `apply`. */
export const splitIds = new Map<string, bigint | ((host: ShardHost) => bigint)>();

/** A set of words. The command `split` moves those from "m" on to the group `CHILD`, or the one that `splitIds` names. */
class Shard implements MemoryState {
  words: string[] = [];

  constructor(
    private readonly id: bigint,
    private readonly host: ShardHost,
  ) {}

  apply(command: Buffer): undefined {
    if (command.toString() !== "split") {
      this.words.push(command.toString());
      return;
    }
    // Each process pads its snapshots differently.
    const part = this.words.filter((word) => word >= "m");
    const upper = JSON.stringify(part) + " ".repeat(Number(this.host.id) * part.length);
    this.words = this.words.filter((word) => word < "m");
    const child = splitIds.get(part.join()) ?? CHILD;
    void this.host.splitGroup({
      parent: this.id,
      child: typeof child === "function" ? child(this.host) : child,
      state: Buffer.from(upper),
    });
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
): Promise<Process> {
  const host: ShardHost = await startHost<MemoryStateMachine<Shard>>(at, {
    dataDir,
    clusterId,
    peers,
    balanceLeaders: false,
    group: (id, own) => ({
      stateMachine: () => beforeOpen().then(() => new MemoryStateMachine(new Shard(id, own))),
      tickIntervalMs: 50,
      compaction: { keepEntries: 0 },
      callBudget: { defaultDeadlineMs: 20_000 },
    }),
  });
  return { at, dataDir, host };
}

export function wordsOf({ host }: Process): (string[] | undefined)[] {
  return host.groups().map(({ id }) => host.group(id)?.stateMachine.state.words);
}
