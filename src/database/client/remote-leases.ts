// Reaches the leases of one table through DatabaseService.

import type { MessageInitShape } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { endsFeed } from "../../client/failure-table.js";
import { emitWarning } from "../../client/warn-once.js";
import { type DatabaseLeaseSchema, DatabaseService } from "../../gen/raftnode/database_pb.js";
import { CommandRejected, type RejectionParts } from "../../protocol/command-rejected.js";
import { errorDetail } from "../../protocol/connect-errors.js";
import { SYSTEM_HOLDER_CLOCK } from "../../protocol/lease-holder.js";
import { messageOf } from "../../util/thrown.js";
import { LEASE_COMMAND, type LeaseId } from "../protocol/leases/lease-id.js";
import type { LeaseSource } from "../protocol/leases/lease-source.js";
import { toJsonText } from "../protocol/values/json-text.js";
import { decodeValue } from "../protocol/values/plain-data.js";
import type { DatabaseCalls } from "./database-calls.js";

const { renewLease, releaseLease } = DatabaseService.method;

export function remoteLeases(calls: DatabaseCalls, name: string): LeaseSource {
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
