// Sends the placements in pages, and then their changes. The rows change between two pages, so each page is preceded by the changes
// up to its log index. A client therefore misses nothing, and never sees an older placement after a newer one.

import { ChangesCompacted } from "raft-node";
import type { Assignment, PlacementReplica, Tables } from "./machine.js";

const PAGE_SIZE = 500;

export interface Placement extends Assignment {
  topic: string;
  partition: number;
}

/** The client has the changes up to `index`, and the placements up to `last`. Without `last`, it has all placements. */
interface Position {
  index: bigint;
  last?: Placement | undefined;
}

export interface Subscription {
  after?: bigint | undefined;
  cursor?: Position | undefined;
  brokerId?: number | undefined;
}

export interface Update {
  index: bigint;
  cursor?: Position;
  reset?: boolean;
  placements: Placement[];
}

export async function* watch(
  replica: PlacementReplica,
  { after = 0n, cursor, brokerId }: Subscription,
  signal: AbortSignal,
): AsyncGenerator<Update> {
  async function* changes({ index: after, last }: Position, until?: bigint): AsyncGenerator<Update> {
    for await (const { index, rows } of replica.changes({ after, until, signal })) {
      const placements = rows.flatMap(({ table, key, value }) =>
        table === "partitions" &&
        value &&
        [undefined, value.brokerId, value.formerId ?? value.brokerId].includes(brokerId)
          ? placementOf([key, value])
          : [],
      );
      if (placements.length > 0) yield update({ index, last }, placements);
    }
    // An aborted feed ends early, so no page may follow it.
    signal.throwIfAborted();
  }

  async function* follow(position: Position | undefined): AsyncGenerator<Update> {
    // After one linearizable read, this node is at least as far as the client, and can read the pages locally.
    const newest = await replica.read(({ appliedIndex }) => appliedIndex, { signal });
    // A later position comes from another cluster. Waiting for it would skip changes.
    if (position !== undefined && position.index > newest) position = undefined;
    while (position === undefined || position.last !== undefined) {
      const { index, placements } = await oneAtATime(() =>
        replica.read(
          ({ state, appliedIndex }) => ({
            index: appliedIndex,
            placements: readPage(state, brokerId, position?.last),
          }),
          { signal, consistency: "serializable" },
        ),
      );
      if (position !== undefined) yield* changes(position, index);
      const next = { index, last: placements[PAGE_SIZE - 1] };
      yield { ...update(next, placements), reset: position === undefined };
      position = next;
    }
    yield* changes(position);
  }

  // A client whose position the node does not have starts again with the first page.
  for (let start = cursor ?? (after > 0n ? { index: after } : undefined); ; start = undefined) {
    try {
      return yield* follow(start);
    } catch (error) {
      if (!(error instanceof ChangesCompacted)) throw error;
    }
  }
}

let lastRead: Promise<unknown> = Promise.resolve();

/** A node serves reads in order. When all brokers start together, a heartbeat waits for one page instead of one for each broker. */
function oneAtATime<T>(read: () => Promise<T>): Promise<T> {
  const result = lastRead.then(read, read);
  lastRead = result;
  return result;
}

/** The index is 0 until the last page, so a client that resumes without its cursor starts again instead of missing pages. */
function update(position: Position, placements: Placement[]): Update {
  return position.last === undefined
    ? { index: position.index, placements }
    : { index: 0n, cursor: position, placements };
}

function readPage(
  { partitions }: Tables,
  brokerId: number | undefined,
  last: Placement | undefined,
): Placement[] {
  const rows = partitions.index("byOwner").range({
    prefix: brokerId === undefined ? undefined : [brokerId],
    after: last && [[last.topic, last.partition], last],
    limit: PAGE_SIZE,
  });
  return Array.from(rows, placementOf);
}

function placementOf([[topic, partition], { brokerId, brokerAddress, epoch }]: [
  [string, number],
  Assignment,
]): Placement {
  return { topic, partition, brokerId, brokerAddress, epoch };
}
