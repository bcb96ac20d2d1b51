// Sends the placements in pages, and then their changes. The state changes between two pages, so each page is preceded by the
// changes up to its log index. A client therefore misses nothing, and never sees an older placement after a newer one.

import { ChangesCompacted } from "raft-node";
import { keyOf, type machine, type Placement, type PlacementReplica } from "./machine.js";
import { allPlacements } from "./release-1.js";

const PAGE_SIZE = 500;

/** The client has the changes up to `index`, and the placements before `next`. Without `next`, it has all placements. */
interface Position {
  index: bigint;
  next?: Placement | undefined;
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
  async function* changes({ index: after, next }: Position, until?: bigint): AsyncGenerator<Update> {
    for await (const { index, result } of replica.changes({ after, until, signal })) {
      const placements = select(result.placements, brokerId);
      if (placements.length > 0) yield update({ index, next }, placements);
    }
    // An aborted feed ends early, so no page may follow it.
    signal.throwIfAborted();
  }

  async function* follow(position: Position | undefined): AsyncGenerator<Update> {
    // After one linearizable read, this node is at least as far as the client, and can read the pages locally.
    const newest = await replica.read(({ appliedIndex }) => appliedIndex, { signal });
    // A later position comes from another log, as after a recovery. Waiting for it would skip changes.
    if (position !== undefined && position.index > newest) position = undefined;
    while (position === undefined || position.next !== undefined) {
      const { index, next, placements } = await oneAtATime(() =>
        replica.read(
          ({ state, appliedIndex }) => ({
            index: appliedIndex,
            ...readPage(state, brokerId, position?.next),
          }),
          { signal, consistency: "serializable" },
        ),
      );
      if (position !== undefined) yield* changes(position, index);
      yield { ...update({ index, next }, placements), reset: position === undefined };
      position = { index, next };
    }
    yield* changes(position);
  }

  // A client that has fallen behind the node's history starts again with the first page.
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
  return position.next === undefined
    ? { index: position.index, placements }
    : { index: 0n, cursor: position, placements };
}

function readPage(
  state: typeof machine.types.state,
  brokerId: number | undefined,
  first: Placement | undefined,
): { placements: Placement[]; next: Placement | undefined } {
  // The first release has no ordered table, so its state is one page until it has been migrated.
  if (!("placements" in state))
    return { placements: select(allPlacements(state), brokerId), next: undefined };
  const rows = state.placements.range({
    prefix: brokerId === undefined ? undefined : [brokerId],
    start: first && keyOf(first),
    limit: PAGE_SIZE + 1,
  });
  const placements = Array.from(rows, ([, placement]) => placement);
  const [next] = placements.splice(PAGE_SIZE);
  return { placements, next };
}

function select(placements: Placement[], brokerId: number | undefined): Placement[] {
  return placements.filter((placement) => brokerId === undefined || placement.brokerId === brokerId);
}
