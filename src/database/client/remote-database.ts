// The typed API of a database for a program that is no member. The client has only the definition's type, so a `Proxy` accepts any name.

import type { MessageInitShape } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import type { ClusterTransport, ClusterTransportOptions } from "../../client/cluster/options.js";
import { endsFeed } from "../../client/failure-table.js";
import { emitWarning } from "../../client/warn-once.js";
import { type DatabaseLeaseSchema, DatabaseService } from "../../gen/raftnode/database_pb.js";
import { CommandRejected, type RejectionParts, withIsRejection } from "../../protocol/command-rejected.js";
import { errorDetail } from "../../protocol/connect-errors.js";
import type { CommandOptions } from "../../protocol/keys/command-options.js";
import { SYSTEM_HOLDER_CLOCK } from "../../protocol/lease-holder.js";
import type { LogIndex } from "../../raft/core/types.js";
import type { StateReadOptions } from "../../raft/routing/local-client.js";
import { RaftNodeError } from "../../raft/runtime/errors.js";
import { rejectingLater } from "../../util/next-turn.js";
import { systemClock } from "../../util/system-clock.js";
import { messageOf } from "../../util/thrown.js";
import { tryAsync } from "../../util/try-async.js";
import { LEASE_COMMAND, type LeaseId } from "../protocol/leases/lease-id.js";
import type { LeaseSource } from "../protocol/leases/lease-source.js";
import { leaseTable } from "../protocol/leases/lease-table.js";
import type { LeasesMember } from "../protocol/leases/lease-types.js";
import type { CommandFunction, QueryFunction } from "../protocol/typed/calls.js";
import type { Change, ChangesOptions } from "../protocol/typed/changes.js";
import type { TypedMachine } from "../protocol/typed/machine-types.js";
import { CONVERSIONS, isReservedName } from "../protocol/typed/reserved-names.js";
import { toJsonText } from "../protocol/values/json-text.js";
import { withOwnDefaults } from "../protocol/values/message-defaults.js";
import { copyValue, decodeValue } from "../protocol/values/plain-data.js";
import { LiveView } from "../protocol/views/live-view.js";
import type {
  InputOfView,
  TablesOfView,
  ViewFunction,
  ViewOptions,
  ViewsMember,
  ViewsOf,
} from "../protocol/views/view-types.js";
import { type Argument, DatabaseCalls } from "./database-calls.js";
import { remoteFeed } from "./remote-feed.js";
import { RemoteViewSource } from "./remote-view.js";

const { renewLease, releaseLease } = DatabaseService.method;

/**
 * A client of a database. Write its type as `RemoteDatabase<typeof machine>`. With `typeof expose` as the second argument, its
 * queries and views take what their schemas accept, and its changes respect `rowsOnly`.
 */
export interface RemoteDatabase<M extends TypedMachine = TypedMachine, Expose = unknown>
  extends Disposable,
    ViewsMember<M, RemoteViews<M, Expose>>,
    LeasesMember<M> {
  /** One function for each command, as on a replica. The nodes must list it in `expose.commands`. */
  readonly commands: {
    readonly [Name in keyof M["types"]["commands"]]: CommandFunction<M["types"]["commands"][Name]>;
  };
  /** One function for each query, as on a replica. The nodes must list it in `expose.queries`. */
  readonly queries: {
    readonly [Name in keyof M["types"]["queries"]]: QueryFunction<
      ExposedQuery<M["types"]["queries"][Name], Expose, Name>
    >;
  };
  /**
   * Iterates over the changes of the tables in `expose.changes`, and continues on another node when its own fails. Without `after`,
   * it begins before every call that this client makes later.
   * @throws ChangesCompacted during iteration, if the next changes are no longer retained
   * @throws RaftNodeError `nodeStopped` during iteration, when the client is closed
   */
  changes(options?: ChangesOptions): AsyncIterableIterator<RemoteChange<M> & HiddenFields<Expose>>;
  /** Cancels the calls in flight, abandons the leases, and closes the connections. An idle client does not keep the process alive. */
  close(): void;
}

/** The type of `db.views`. The nodes must list each view in `expose.views`. */
export type RemoteViews<M extends TypedMachine, Expose = unknown> = {
  readonly [Name in keyof ViewsOf<M>]: ViewFunction<
    Expose extends { readonly views: { readonly [_ in Name]: { readonly input: Accepting<infer Input> } } }
      ? Input
      : InputOfView<ViewsOf<M>[Name]>,
    TablesOfView<ViewsOf<M>[Name]>
  >;
};

/** A query as a remote caller sees it: its argument is the input of its schema, whose output the query receives. */
type ExposedQuery<Query, Expose, Name extends PropertyKey> = Expose extends {
  readonly queries: { readonly [_ in Name]: { readonly input: Accepting<infer Input> } };
}
  ? Query extends (state: never, ...input: never) => infer Result
    ? (state: never, input: Input) => Result
    : never
  : Query;

/** The fields that `rowsOnly` hides. With `Omit` instead, generic code could not use a change as a `RemoteChange`. */
type HiddenFields<Expose> = unknown extends Expose
  ? unknown
  : Expose extends { readonly changes: { readonly rowsOnly: true } }
    ? { readonly input: never; readonly result: never }
    : unknown;

/** The part of a Standard Schema that has the type of its input. */
interface Accepting<Input> {
  readonly "~standard": { readonly types?: { readonly input: Input } | undefined };
}

/** A change with the rows of exposed tables. It has no command if that is not exposed, or if a backfill or an operator wrote them. */
export type RemoteChange<M extends TypedMachine = TypedMachine> = (
  | Extract<Change<M>, { readonly command: PropertyKey }>
  | { readonly index: LogIndex; readonly now: number; readonly command: undefined }
) & { readonly rows: M["types"] extends { readonly rows: infer Rows } ? NonNullable<Rows> : unknown };

export function remoteDatabase<M extends TypedMachine, Expose = unknown>(
  transport: ClusterTransport,
  options: ClusterTransportOptions,
): RemoteDatabase<M, Expose>;
export function remoteDatabase(transport: ClusterTransport, options: ClusterTransportOptions): object {
  const calls = new DatabaseCalls(transport, options.deadlineMs);
  const yielding = <T>(call: () => Promise<T>): Promise<T> => rejectingLater(systemClock, tryAsync(call));
  return {
    commands: byName((name) =>
      withIsRejection(name, (input: unknown, limits?: CommandOptions) =>
        yielding(() => calls.command(name, argumentOf(`command ${name}`, input), limits)),
      ),
    ),
    queries: byName((name) =>
      withIsRejection(name, (input: unknown, limits?: StateReadOptions) =>
        yielding(() => calls.query(name, argumentOf(`query ${name}`, input), limits)),
      ),
    ),
    views: byName(
      (name) => (input: unknown, limits?: ViewOptions) =>
        yielding(() => {
          const request = { name, argument: argumentOf(`view ${name}`, input) };
          return LiveView.open(name, new RemoteViewSource(calls, request, systemClock), limits);
        }),
    ),
    leases: leaseTables(calls),
    changes: (limits: ChangesOptions = {}) => remoteFeed(calls, limits),
    close: () => calls.close(),
    [Symbol.dispose]: () => calls.close(),
  };
}

/** The target of the proxies. MobX would replace a plain object by a copy of its properties, which are none. */
class AnyName {}

/** Returns an object with the leases of each name. A table is created once, because its holders share their requests. */
function leaseTables(calls: DatabaseCalls): object {
  const tables = new Map<string, object>();
  return new Proxy(new AnyName(), {
    get(target, name) {
      if (typeof name === "symbol" || isReservedName(name) || CONVERSIONS.has(name))
        return Reflect.get(target, name);
      if (!tables.has(name)) tables.set(name, leaseTable(remoteLeases(calls, name)));
      return tables.get(name);
    },
  });
}

/** Returns an object with a function for each name. Awaiting, logging or serializing it starts no call. */
function byName(create: (name: string) => (...args: never[]) => unknown): object {
  return new Proxy(new AnyName(), {
    get(target, name, receiver) {
      if (typeof name === "symbol" || isReservedName(name)) return Reflect.get(target, name);
      const call = create(name);
      if (!CONVERSIONS.has(name)) return call;
      const callOrConvert = (...args: never[]): unknown =>
        args.length > 0 ? call(...args) : Reflect.get(target, name).call(receiver);
      return Object.assign(callOrConvert, call);
    },
  });
}

function argumentOf(subject: string, input: unknown): Argument {
  if (input === undefined) return { case: undefined };
  /** The unset fields of a protobuf message must stay unset, so it loses the prototype that has their defaults. */
  const messages = new Map<object, object>();
  const ownFields = (object: object): object => {
    if (!messages.has(object) && withOwnDefaults(object) !== object) messages.set(object, { ...object });
    return messages.get(object) ?? object;
  };
  try {
    return { case: "inputText", value: toJsonText(copyValue(input, ownFields)) };
  } catch (cause) {
    throw new RaftNodeError("invalidArgument", `invalid input for ${subject}: ${messageOf(cause)}`, {
      cause,
    });
  }
}

/** Reaches the leases of one table through DatabaseService. */
function remoteLeases(calls: DatabaseCalls, name: string): LeaseSource {
  /** Until a node has responded to a renewal, a 404 suggests a wrong option. */
  let wasServed = false;
  return {
    table: name,
    clock: SYSTEM_HOLDER_CLOCK,
    deadlineMs: calls.deadlineMs,
    stopped: calls.closed,
    random: () => Math.random(),
    warn: (message, lease, error) => emitWarning(`${message} (${lease}): ${messageOf(error)}`),
    // Only the errors of nodes and of their clients have a detail. The work may also call other services.
    isOutage: (error) => hasCode(error, [Code.Unavailable]) && errorDetail(error) !== undefined,
    // A proxy without a node responds with 404, and a host that restarts does not have the group yet.
    isAbsence: (error) =>
      hasCode(error, [Code.Unavailable]) ||
      (wasServed && hasCode(error, [Code.Unimplemented, Code.NotFound])),
    async renew(lease, options) {
      const request = { name, lease: toMessage(lease), rejectionAsText: true };
      const { ttlMs, rejectionText } = await calls.repeatable(renewLease, request, options);
      wasServed = true;
      if (rejectionText === "") return ttlMs;
      throw new CommandRejected(LEASE_COMMAND, ...(decodeValue(rejectionText) as RejectionParts));
    },
    async renewBatch(leases, options) {
      const response = await calls.repeatable(renewLease, { name, batch: leases.map(toMessage) }, options);
      return response.batchTtlMs;
    },
    async release(lease, options) {
      await calls.repeatable(releaseLease, { name, lease: toMessage(lease) }, options, LEASE_COMMAND);
    },
  };
}

/** An error that would end a feed is permanent, whatever its code. */
function hasCode(error: unknown, codes: readonly Code[]): boolean {
  return error instanceof ConnectError && !endsFeed(error) && codes.includes(error.code);
}

function toMessage({ key, epoch }: LeaseId): MessageInitShape<typeof DatabaseLeaseSchema> {
  return { row: { case: "keyText", value: toJsonText(key) }, epoch };
}
