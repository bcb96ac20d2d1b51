// The sessions of the store's clients, so that a write that is sent several times takes effect once. This file adds the store's
// limits and stored format to the sessions that all state machines share.

import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import type { WriteId } from "../../../gen/raftnode/common_pb.js";
import {
  KvResultSchema,
  KvSessionSchema,
  type KvStoreState,
  SessionProblem,
} from "../../../gen/records/store_pb.js";
import {
  type Session,
  type SessionLimits,
  Sessions,
  type SessionVerdict,
  type WriteId as SessionWriteId,
} from "../../../protocol/sessions.js";
import { FIXED_JUMP } from "../../../raft/runtime/snapshots/jump-clock.js";
import {
  CLIENT_ID_BYTES,
  MAX_KEPT_RESULT_BYTES,
  MAX_SESSION_BYTES,
  MAX_SESSION_IDLE_ENTRIES,
  MAX_SESSION_RESULTS,
  MAX_SESSIONS,
} from "../kv-limits.js";
import type { MetadataChange } from "./kv-metadata.js";

export type KvSessionLimits = Omit<SessionLimits, "maxBytesPerSession">;

const LIMITS: SessionLimits = {
  maxSessions: MAX_SESSIONS,
  maxBytes: MAX_SESSION_BYTES,
  maxIdleEntries: MAX_SESSION_IDLE_ENTRIES,
  skippedIndexes: FIXED_JUMP,
  maxResults: MAX_SESSION_RESULTS,
  // The limits on the number and size of results bound a session already.
  maxBytesPerSession: Number.POSITIVE_INFINITY,
};

/** A `reused` id belongs to another write. */
export type WriteVerdict = SessionVerdict<Uint8Array> | { readonly kind: "reused" };

interface KeptResult {
  readonly result: Uint8Array;
  /** The length of `result`, which the limits count. */
  readonly length: number;
  readonly requestChecksum: number | undefined;
}

/** Returns an error message, or undefined if the write id is valid. */
export function writeIdProblem({ clientId, sequence, finishedBelow }: WriteId): string | undefined {
  if (clientId.length !== CLIENT_ID_BYTES) {
    return `client_id has ${clientId.length} bytes: give ${CLIENT_ID_BYTES} random ones, the same for all writes of a client`;
  }
  if (sequence === 0n) return "sequence is missing: number the writes of a client from 1 on";
  if (finishedBelow > sequence) return "finished_below is above the sequence of this very write";
  return undefined;
}

interface RecordOptions {
  /** It is false for old command formats, whose sessions ignore that there may have been an earlier one. */
  readonly keepsForgottenRevision?: boolean;
  readonly requestChecksum?: number | undefined;
}

export class KvSessions {
  readonly #sessions: Sessions<KeptResult>;
  #dirty = new Set<string>();

  /** @param limits is for tests: in a cluster, every node must have the same limits */
  constructor(limits: Partial<KvSessionLimits> = {}) {
    this.#sessions = new Sessions({ ...LIMITS, ...limits }, (name) => this.#dirty.add(name));
  }

  get count(): number {
    return this.#sessions.count;
  }

  get bytes(): number {
    return this.#sessions.bytes;
  }

  /** The highest revision at which a forgotten session was used. */
  get forgottenRevision(): bigint {
    return this.#sessions.forgottenRevision;
  }

  /** Replaces all sessions with stored ones. @throws the errors of `fromBinary` */
  load(state: KvStoreState, bodies: Iterable<Uint8Array>): void {
    this.#sessions.load([...bodies].map(decodeSession), state.forgottenRevision);
    this.#dirty = new Set();
  }

  /** @param requestChecksum is compared if the first write with this id has recorded one */
  admit(id: WriteId, requestChecksum?: number): WriteVerdict {
    const admission = this.#sessions.admit(namedId(id));
    if (admission.kind !== "known") return admission;
    const { result, requestChecksum: first = requestChecksum } = admission.result;
    return requestChecksum === undefined || requestChecksum === first
      ? { kind: "known", result }
      : { kind: "reused" };
  }

  /** Records the result of a `new` write. */
  record(
    id: WriteId,
    index: bigint,
    revision: bigint,
    result: Uint8Array,
    { keepsForgottenRevision = true, requestChecksum }: RecordOptions = {},
  ): void {
    // The result may be a view of the buffer pool, which the session must not retain.
    const kept = result.length <= MAX_KEPT_RESULT_BYTES ? new Uint8Array(result) : answerLost(revision);
    this.#sessions.record(
      namedId(id),
      index,
      revision,
      { result: kept, length: kept.length, requestChecksum },
      keepsForgottenRevision ? this.forgottenRevision : 0n,
    );
  }

  /** Forgets the sessions that have been idle for too long at this log index. Call it before every command. */
  expire(index: bigint): void {
    this.#sessions.expire(index);
  }

  /** Returns the sessions that changed since the last call. */
  takeDirty(): readonly MetadataChange[] {
    const dirty = this.#dirty;
    this.#dirty = new Set();
    return [...dirty].map((name) => {
      const id = Buffer.from(name, "latin1");
      const session = this.#sessions.get(name);
      return { kind: "session", id, body: session && encodeSession(id, session) };
    });
  }
}

function namedId({ clientId, sequence, finishedBelow, knownRevision }: WriteId): SessionWriteId {
  return { session: nameOf(clientId), sequence, finishedBelow, knownRevision };
}

function decodeSession(body: Uint8Array): readonly [string, Session<KeptResult>] {
  const stored = fromBinary(KvSessionSchema, body);
  const { clientId, forgottenRevision, finishedBelow, lastIndex, lastRevision } = stored;
  const results = new Map(
    stored.results.map(({ sequence, result, requestChecksum }) => [
      sequence,
      { result, length: result.length, requestChecksum },
    ]),
  );
  return [nameOf(clientId), { results, forgottenRevision, finishedBelow, lastIndex, lastRevision }];
}

function encodeSession(clientId: Uint8Array, session: Session<KeptResult>): Uint8Array {
  const { forgottenRevision, finishedBelow, lastIndex, lastRevision } = session;
  const results = [...session.results].map(([sequence, { result, requestChecksum }]) => ({
    sequence,
    result,
    requestChecksum,
  }));
  const stored = { clientId, forgottenRevision, finishedBelow, lastIndex, lastRevision, results };
  return toBinary(KvSessionSchema, create(KvSessionSchema, stored));
}

function answerLost(revision: bigint): Uint8Array {
  const result = { revision, sessionProblem: SessionProblem.ANSWER_LOST };
  return toBinary(KvResultSchema, create(KvResultSchema, result));
}

/** Returns the id as a string with one character per byte. */
function nameOf(clientId: Uint8Array): string {
  return Buffer.from(clientId.buffer, clientId.byteOffset, clientId.byteLength).toString("latin1");
}
