// The transaction that ends a lease. A request for an expiry may be late, or come from a former leader, so it is only a reminder:
// the countdown of this term decides here, together with the row as the writes in flight have left it.

import { Rejection } from "../../../protocol/command-errors.js";
import type { RejectionParts } from "../../../protocol/command-rejected.js";
import type { AppendPosition } from "../../../raft/runtime/ports/state-machine.js";
import type { CommandContext } from "../../definition.js";
import { Outcome } from "../../ledger/entry-format.js";
import { decodeValue, encodeValue } from "../../protocol/values/plain-data.js";
import type { RecordSource } from "../../state/record-store.js";
import type { RecordTable } from "../../tables/table.js";
import type { TableKey } from "../../tables/table-keys.js";
import type { Database } from "../database.js";
import { decodeLeaseRequest, leaseRow, locate } from "../lease-rows.js";
import { requireNoPromise } from "./handler-rules.js";
import type { Job } from "./job.js";

interface EndParts {
  readonly database: Database;
  /** The records with the writes in flight. */
  readonly records: Pick<RecordSource, "get">;
  readonly tables: Readonly<Record<string, RecordTable>>;
  /** Runs a function by the rules of a command's handler, and returns its outcome. */
  readonly runHandler: (handler: (context: CommandContext) => unknown, now: number) => string;
}

/** @throws RaftNodeError if the request is invalid, or this release lacks its leases */
export function leaseEnd(request: string, { index, term }: AppendPosition, parts: EndParts): Job {
  const { database, records, tables, runHandler } = parts;
  const { leases, fields } = decodeLeaseRequest(database.schema, request);
  const { table, onEnd } = leases;
  const lease = locate(table, fields);
  const { key, epoch } = lease;
  const text = records.get(lease.recordKey);
  const row = leaseRow(leases, text);
  const countdowns = database.countdowns?.term === term ? database.countdowns : undefined;
  const dueReason = row?.problem === undefined ? countdowns?.dueReason(lease) : undefined;
  const reason = fields["reason"] === "released" ? "released" : dueReason;
  const input = encodeValue({ table, key, epoch, reason });
  // A rejection appears in no feed, and reaches its sender only when the writes that it has seen are committed.
  if (text === undefined || row?.epoch !== epoch || reason === undefined)
    return { input, run: (now) => runHandler(rejectAsNeedless, now) };

  const end = (context: CommandContext): Rejection | undefined => {
    tables[table]?.delete(key as TableKey);
    const result = onEnd(tables, { key, value: decodeValue(text), reason }, context);
    requireNoPromise(result);
    return result instanceof Rejection ? result : undefined;
  };
  return {
    input,
    run: (now) => requireNotRejected(table, runHandler(end, now)),
    evaluated(outcome) {
      if (outcome[0] === Outcome.applied) countdowns?.endEvaluated(lease, reason, index);
      else countdowns?.endFailed(lease, reason, outcome.slice(1));
    },
  };
}

function rejectAsNeedless({ reject }: CommandContext): Rejection {
  return reject("notFound", "the lease has ended already, or has been renewed");
}

/** An expiry has no caller who could handle a rejection, so that is logged like an exception. */
function requireNotRejected(table: string, outcome: string): string {
  if (outcome[0] !== Outcome.rejected) return outcome;
  const [code, message] = decodeValue(outcome.slice(1)) as RejectionParts;
  throw new Error(`leases.${table}.onEnd was rejected with ${code}: ${message}`);
}
