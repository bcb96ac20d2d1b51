// The batches of work that `RawNode` hands to the embedder.

import type { Entry, HardState, Message, Snapshot } from "../../gen/eraftpb_pb.js";
import type { LogIndex, SoftState } from "./types.js";

/** A read that may be served once the state machine has applied `index`. */
export interface ReadState {
  readonly index: LogIndex;
  /** The context that `readIndex` was called with. */
  readonly requestCtx: Uint8Array;
}

/**
 * One batch of work from `RawNode.ready()`. Process it in this order:
 *
 * 1. Send `messages` immediately. They promise nothing that is not already on this node's disk.
 * 2. Persist `snapshot`, then `entries`, then `hardState`, in one atomic write if the storage supports it.
 * 3. Once this Ready and all earlier ones are durable, call `onPersistReady(number)` and send `persistedMessages`. These carry
 *    votes and acknowledgements, which a crash could invalidate if they were sent earlier.
 * 4. Apply `committedEntries`, then call `advanceApplyTo`.
 *
 * Use `advance(ready)` if you complete steps 2 to 4 together, or `advanceAppendAsync(ready)` if you overlap them. After
 * `advanceAppendAsync`, the storage must serve the entries, whether or not they are on disk.
 *
 * The embedder owns the arrays and messages and may modify them. Entries are frozen, because Readys, messages and the log share
 * them. Never overwrite an entry's `data` or `context`, or the bytes sent and stored will differ from those proposed. (Copying
 * them for every Ready would double the cost of a proposal.) All other bytes, namely message and read contexts and snapshot
 * bodies, are copies. Inputs are copied too: proposed data, and messages unless they came from a RawNode and carry only its
 * entries.
 */
export interface Ready {
  /** Increases by one with each `ready()`. Pass it to `onPersistReady`. */
  readonly number: number;
  /** Present if it changed since the last Ready. It does not need to be persisted. raft-rs: `ss`. */
  readonly softState: SoftState | undefined;
  /**
   * Present if it changed since the last Ready. A commit index that a LightReady has already reported may be deferred until the
   * next Ready with entries. raft-rs: `hs`.
   */
  readonly hardState: HardState | undefined;
  /** Linearizable reads that have been confirmed. */
  readonly readStates: readonly ReadState[];
  /** Entries to append. If they overlap the stored log, they replace it from their first index onwards. */
  readonly entries: readonly Entry[];
  /**
   * A snapshot to install before appending `entries`. It replaces the whole log. A Ready with a snapshot has no committed
   * entries.
   */
  readonly snapshot: Snapshot | undefined;
  /** Entries to apply, in order. They are durable on this node, unless `maxApplyUnpersistedLogLimit` allows otherwise. */
  readonly committedEntries: readonly Entry[];
  /** Messages to send immediately. */
  readonly messages: readonly Message[];
  /** Messages to send once this Ready and all earlier ones are durable. */
  readonly persistedMessages: readonly Message[];
  /** Whether the write must be synced to disk. If false, at most the commit index changed, and a lazy write is safe. */
  readonly mustSync: boolean;
}

/**
 * The work that `advance` returns, which became possible because a Ready is now durable. Reading `committedEntries` or `messages`
 * takes them. What you do not read comes with the next Ready.
 */
export interface LightReady {
  /** Present if the commit index moved. It need not be persisted: the next Ready with entries includes it in its hard state. */
  readonly commitIndex: LogIndex | undefined;
  /** Entries that have become committed. Apply them in order, after those of the Ready. */
  readonly committedEntries: readonly Entry[];
  /** Messages to send immediately. */
  readonly messages: readonly Message[];
}
