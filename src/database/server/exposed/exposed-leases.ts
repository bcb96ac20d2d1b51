// Renews and releases the leases that the option `expose` lists. The receiving node authorizes each lease of each call.

import type { MessageInitShape } from "@bufbuild/protobuf";
import type { HandlerContext } from "@connectrpc/connect";
import type {
  DatabaseLease,
  ReleaseDatabaseLeaseRequest,
  RenewDatabaseLeaseRequest,
  RenewDatabaseLeaseResponseSchema,
} from "../../../gen/raftnode/database_pb.js";
import { CommandFailed, problemOf } from "../../../protocol/command-errors.js";
import { CommandRejected } from "../../../protocol/command-rejected.js";
import { invalid } from "../../../raft/runtime/errors.js";
import { locate } from "../../engine/lease-rows.js";
import { type LeaseId, MAX_BATCH_LEASES } from "../../protocol/leases/lease-id.js";
import type { LeaseSource } from "../../protocol/leases/lease-source.js";
import type { ReplicaHandle } from "../../replica/replica-handle.js";
import { type Authorizer, denied } from "./authorizer.js";
import type { Exposure } from "./exposure.js";
import { deadlineOf } from "./remote-deadline.js";
import { remoteInput } from "./remote-input.js";
import { handlerFailed, notExposed, rejectionText } from "./remote-output.js";

interface LeaseParts {
  readonly handle: Pick<ReplicaHandle, "leases">;
  readonly exposure: Exposure;
  readonly authorizer: Authorizer | undefined;
}

/** The text of any valid key is shorter. */
const MAX_KEY_LENGTH = 8 * 1024;

/** Its calls take no signal, which would cost more than a renewal. They end by their deadlines. */
export class ExposedLeases {
  constructor(private readonly parts: LeaseParts) {}

  async renew(
    { name, lease, batch, rejectionAsText }: RenewDatabaseLeaseRequest,
    context: HandlerContext,
  ): Promise<MessageInitShape<typeof RenewDatabaseLeaseResponseSchema>> {
    const source = this.#sourceOf(name);
    if (batch.length > (lease === undefined ? MAX_BATCH_LEASES : 0))
      throw invalid(`a renewal has either a lease, or a batch of up to ${MAX_BATCH_LEASES}`);
    if (batch.length > 0) return { batchTtlMs: await this.#renewBatch(source, batch, context) };
    const allowed = await this.#allow(name, lease, context);
    try {
      return { ttlMs: await source.renew(allowed, { deadlineMs: deadlineOf(context) }) };
    } catch (error) {
      if (error instanceof CommandRejected && rejectionAsText) return { rejectionText: rejectionText(error) };
      throw error;
    }
  }

  async release({ name, lease }: ReleaseDatabaseLeaseRequest, context: HandlerContext): Promise<object> {
    const source = this.#sourceOf(name);
    const allowed = await this.#allow(name, lease, context);
    try {
      await source.release(allowed, { deadlineMs: deadlineOf(context) });
      return {};
    } catch (error) {
      throw error instanceof CommandFailed ? handlerFailed(`leases.${name}.onEnd`, problemOf(error)) : error;
    }
  }

  async #renewBatch(
    source: LeaseSource,
    batch: readonly DatabaseLease[],
    context: HandlerContext,
  ): Promise<number[]> {
    const verdicts = await Promise.allSettled(
      batch.map((lease) => this.#allow(source.table, lease, context)),
    );
    const allowed = verdicts.flatMap((verdict) => (verdict.status === "fulfilled" ? [verdict.value] : []));
    const ttls =
      allowed.length === 0 ? [] : await source.renewBatch(allowed, { deadlineMs: deadlineOf(context) });
    const remaining = ttls.values();
    return verdicts.map(({ status }) => (status === "fulfilled" ? (remaining.next().value ?? 0) : 0));
  }

  #sourceOf(name: string): LeaseSource {
    const { handle, exposure } = this.parts;
    const source = handle.leases?.get(name);
    if (source === undefined || !exposure.leases.has(name)) throw notExposed("leases", name);
    return source;
  }

  /** Returns the lease that the caller may use, which the hook can replace. */
  async #allow(name: string, lease: DatabaseLease | undefined, context: HandlerContext): Promise<LeaseId> {
    const { authorizer } = this.parts;
    const requested = checkedLease(name, { key: keyOf(name, lease), epoch: lease?.epoch });
    if (authorizer === undefined) return requested;
    const { input } = await authorizer.allow({ kind: "lease", name, input: requested }, context);
    // A hook that adds a tenant to every input means to restrict its caller, but the field would have no effect here.
    if (Object.keys(Object(input)).some((field) => field !== "key" && field !== "epoch"))
      throw denied(
        "expose.authorize has added a field to the input of a lease: it must check or set the key instead",
      );
    return checkedLease(name, input);
  }
}

function checkedLease(table: string, given: unknown): LeaseId {
  const { key, epoch } = locate(table, given);
  return { key, epoch };
}

function keyOf(table: string, lease: DatabaseLease | undefined): unknown {
  const rules = {
    subject: `a lease of ${table}`,
    message: undefined,
    maxLength: MAX_KEY_LENGTH,
    isForHook: false,
  };
  if (lease?.row.case === "key") return remoteInput({ case: "input", value: lease.row.value }, rules).value;
  if (lease?.row.case === "keyText")
    return remoteInput({ case: "inputText", value: lease.row.value }, rules).value;
  throw invalid('the request needs a lease, as in "lease": { "key": "w7", "epoch": 12 }');
}
