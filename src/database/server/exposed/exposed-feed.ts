// The change feed as remote callers see it: only the rows of listed tables, and only the inputs and results of listed commands.

import type { MessageInitShape } from "@bufbuild/protobuf";
import type { HandlerContext } from "@connectrpc/connect";
import { FailureDetail_Kind } from "../../../gen/raftnode/common_pb.js";
import type {
  DatabaseChangesRequest,
  DatabaseChangesResponseSchema,
} from "../../../gen/raftnode/database_pb.js";
import { ChangesCompacted, predatesDatabase } from "../../../protocol/command-errors.js";
import type { FolderRecords } from "../../../protocol/folder-records.js";
import type { LogIndex, NodeId } from "../../../raft/core/types.js";
import { RaftNodeError } from "../../../raft/runtime/errors.js";
import { errorOfKind } from "../../../rpc/failure-detail.js";
import { markAsRead } from "../../../rpc/memory/reservation.js";
import type { LeaderCalls } from "../../../server/services/leader/leader-calls.js";
import { StreamLimit } from "../../../server/services/stream-limit.js";
import { abortedWith } from "../../../util/aborted-with.js";
import type { Clock } from "../../../util/clock.js";
import { waitsFor } from "../../../util/delay.js";
import { spreadIdleMs } from "../../../util/spread.js";
import type { Row } from "../../engine/changes.js";
import { type ChangesOptions, FEED_PROGRESS_MS } from "../../protocol/typed/changes.js";
import { encodeValue } from "../../protocol/values/plain-data.js";
import type { Authorizer } from "./authorizer.js";
import type { Exposure } from "./exposure.js";
import { historyIdOf, isSameHistory } from "./history-id.js";
import { recheck } from "./recheck.js";
import { compacted, notExposed, toValue } from "./remote-output.js";

const MAX_RESPONSES = 1_000;

/** A change of any release. */
interface AnyChange {
  readonly index: LogIndex;
  readonly now: number;
  readonly command: string | number | undefined;
  readonly input?: unknown;
  readonly result?: unknown;
  readonly rows?: readonly Row[] | undefined;
}

type VisibleChange = Pick<AnyChange, "command" | "input" | "result"> & { readonly rows: readonly Row[] };

type Position = Pick<FeedResponse, "index" | "now">;

export interface FeedSource {
  readonly node: { readonly leaderId: NodeId | undefined; readonly isMember: boolean };
  readonly stateMachine: {
    readonly appliedIndex: LogIndex;
    readonly history: { readonly compactedIndex: LogIndex };
  };
  changes(options: ChangesOptions): AsyncIterableIterator<AnyChange>;
}

interface FeedParts {
  readonly replica: FeedSource & { readonly calls: Pick<LeaderCalls, "read" | "requireMember"> };
  readonly exposure: Exposure;
  readonly authorizer: Authorizer | undefined;
  readonly clock: Clock;
  readonly folders: () => FolderRecords;
}

interface FeedContext {
  readonly clock: Clock;
  readonly signal: AbortSignal;
  readonly shared: SharedResponses;
  readonly folders: () => FolderRecords;
}

/** A reader learns the position behind hidden changes this soon. Otherwise its own could leave the history while it is up to date. */
const HIDDEN_PROGRESS_MS = 100;
/** Feeds share the encoding of a change, but each has to decode and send it. */
const MAX_FEEDS = 1_000;

export class ExposedFeeds {
  readonly #shared = new SharedResponses();
  readonly #limit = new StreamLimit(
    MAX_FEEDS,
    () => new RaftNodeError("inboxFull", `this replica already serves ${MAX_FEEDS} feeds: use another node`),
  );

  constructor(private readonly parts: FeedParts) {}

  async *stream(
    request: DatabaseChangesRequest,
    context: HandlerContext,
    signal: AbortSignal,
  ): AsyncGenerator<FeedResponse> {
    const { replica, exposure, authorizer, clock, folders } = this.parts;
    markAsRead(context);
    if (!isReadyFor(replica, request, folders())) await replica.calls.read(context, {}, () => {});
    replica.calls.requireMember();
    const selected = selectedTables(exposure, request.tables);
    const tables = (await authorizer?.allowedTables(selected, context)) ?? selected;
    const ending = abortedWith(signal);
    const isAllowed = async (): Promise<boolean> =>
      (await authorizer?.allowedTables(tables, context))?.size === tables.size;
    const cancelTimer = authorizer && recheck(clock, "feed", isAllowed, (error) => ending.abort(error));
    try {
      const feed: FeedContext = { clock, signal: ending.signal, shared: this.#shared, folders };
      yield* this.#limit.run(exposedChanges(replica, { ...exposure, tables }, request, feed));
      if (!signal.aborted) ending.signal.throwIfAborted();
    } finally {
      cancelTimer?.();
      ending.abort();
    }
  }
}

/** Whether a feed can start without a leader. A node that is joining learns its members and their folders from one. */
function isReadyFor({ node }: FeedSource, request: DatabaseChangesRequest, folders: FolderRecords): boolean {
  return node.isMember && hasHistoryOf(request, folders);
}

function hasHistoryOf({ after, historyId }: DatabaseChangesRequest, folders: FolderRecords): boolean {
  return after === undefined || historyId.length === 0 || isSameHistory(historyId, folders);
}

/**
 * It takes the next change only when the last one has been sent, so a slow reader holds one change, and delays no command.
 * @param exposure has only the tables of this feed
 */
export async function* exposedChanges(
  source: FeedSource,
  exposure: Exposure,
  request: DatabaseChangesRequest,
  { clock, signal, shared, folders }: FeedContext,
): AsyncGenerator<FeedResponse> {
  const { tables } = exposure;
  const { after: index = source.stateMachine.appliedIndex, until, asText } = request;
  const now = request.after === undefined ? undefined : request.afterNow;
  const feed = source.changes({ after: now === undefined ? index : { index, now }, until, signal });
  const form = JSON.stringify([asText, ...tables]);
  // The decoded change stays in this function, so that a feed that waits for its reader does not hold it.
  const nextResponse = async (): Promise<{ position: Position; response?: FeedResponse } | undefined> => {
    const { done, value: change } = await feed.next();
    if (done === true) return undefined;
    const position = { index: change.index, now: change.now };
    const visible = visiblePart(change, exposure);
    if (visible === undefined) return { position };
    const encode = (): FeedResponse => ({ ...position, ...encoded(visible, asText) });
    // The server empties the copy.
    return { position, response: { ...shared.get(`${change.index} ${form}`, encode) } };
  };
  let position: Position = { index, ...(now !== undefined && { now }) };
  const progress = (): FeedResponse =>
    position.now === undefined ? { ...position, historyId: historyIdOf(folders()) } : position;
  try {
    if (!hasHistoryOf(request, folders())) {
      const problem = "the cluster was rebuilt or recovered since, or all of its nodes were replaced";
      throw new ChangesCompacted(index, source.stateMachine.history.compactedIndex, problem);
    }
    yield { ...progress(), tables: [...tables] };
    const firstIdleMs = spreadIdleMs(clock, FEED_PROGRESS_MS);
    /** Defined while the reader does not know the position, which is behind a hidden change. */
    let dueMs: number | undefined;
    for (;;) {
      if (dueMs !== undefined && clock.nowMs() >= dueMs) {
        yield progress();
        dueMs = undefined;
      }
      const next = nextResponse();
      const endsWithin = waitsFor(next, clock);
      let idleMs = firstIdleMs;
      while (!(await endsWithin(dueMs === undefined ? idleMs : dueMs - clock.nowMs()))) {
        if (dueMs === undefined) idleMs = FEED_PROGRESS_MS;
        // A node without a leader may be missing changes. Its silence makes the reader try again, perhaps on another node.
        if (dueMs !== undefined || source.node.leaderId !== undefined) yield progress();
        dueMs = undefined;
      }
      const step = await next;
      if (step === undefined) break;
      ({ position } = step);
      dueMs = step.response === undefined ? (dueMs ?? clock.nowMs() + HIDDEN_PROGRESS_MS) : undefined;
      if (step.response !== undefined) yield step.response;
    }
    if (dueMs !== undefined && !signal.aborted) yield progress();
  } catch (error) {
    throw error instanceof ChangesCompacted ? compacted(error) : error;
  } finally {
    await feed.return?.();
  }
}

function selectedTables({ tables }: Exposure, requested: readonly string[]): ReadonlySet<string> {
  const unlisted = requested.find((table) => !tables.has(table));
  if (unlisted !== undefined) throw notExposed("table", unlisted);
  if (tables.size === 0)
    throw errorOfKind(FailureDetail_Kind.NOT_EXPOSED, "this node exposes the changes of no table");
  return requested.length === 0 ? tables : new Set(requested);
}

/** It copies the fields one by one, so that any other field of a change stays private. @throws ChangesCompacted */
function visiblePart(
  { index, command, input, result, rows: written }: AnyChange,
  { commands, tables, rowsOnly }: Exposure,
): VisibleChange | undefined {
  // A handler of `previous` may have written the listed tables, so skipping its change would leave a gap.
  if (written === undefined) throw predatesDatabase(index);
  const rows = written.filter(({ table }) => tables.has(table));
  if (rows.length === 0) return undefined;
  if (typeof command !== "string" || !commands.has(command)) return { command: undefined, rows };
  return rowsOnly ? { command, rows } : { command, input, result, rows };
}

function encoded(change: VisibleChange, asText: boolean): FeedResponse {
  if (asText) return { changeText: encodeValue(change) };
  const json = definedFields({ ...change, rows: change.rows.map(definedFields) });
  const value = toValue(encodeValue(json), (problem) => new RaftNodeError("tooLarge", problem));
  return { ...(value && { change: value }) };
}

function definedFields(object: object): object {
  return Object.fromEntries(Object.entries(object).filter(([, value]) => value !== undefined));
}

export type FeedResponse = MessageInitShape<typeof DatabaseChangesResponseSchema>;

/** Lets the feeds of a replica share the response for a change. Encoding it is most of a feed's work. */
export class SharedResponses {
  /** The oldest comes first. The references are weak, so a response takes memory only until the next full collection. */
  readonly #recent = new Map<string, WeakRef<FeedResponse>>();

  /** @param key identifies the change, and everything in a request that affects the response */
  get(key: string, encode: () => FeedResponse): FeedResponse {
    const known = this.#recent.get(key)?.deref();
    if (known !== undefined) return known;
    const response = encode();
    this.#recent.set(key, new WeakRef(response));
    const [oldest = key] = this.#recent.keys();
    if (this.#recent.size > MAX_RESPONSES) this.#recent.delete(oldest);
    return response;
  }
}
