// Connects the leases of a database to a running node: starts the lessor, and sends renewals and ends to the leader. Both skip this
// node's queue of commands, and are forwarded even with `forwarding: "refuse"`.

import { CommandRejected } from "../../protocol/command-rejected.js";
import { requireLeader } from "../../raft/routing/leader-router.js";
import type { StateCallOptions } from "../../raft/routing/local-client.js";
import type { Database } from "../engine/database.js";
import { type DatabaseBinding, wholeNodeOf } from "../engine/database-binding.js";
import { notYetDatabase } from "../engine/requests/proposals.js";
import type { Engine } from "../engine-port.js";
import { unvalidatedCodec } from "../input/input.js";
import { describeLease, LEASE_COMMAND } from "../protocol/leases/lease-id.js";
import type { LeaseSource } from "../protocol/leases/lease-source.js";
import { CommandRequest, type NodeLink } from "../sending/command-request.js";
import type { CommandSender } from "../sending/command-sender.js";
import { tablePrefix } from "../tables/table.js";
import { decodeKey } from "../tables/table-keys.js";
import { Lessor, type LessorParts } from "./lessor.js";
import { decodeTtls, encodeRenewal, type RenewalRequest } from "./renewal-request.js";

const END = { name: LEASE_COMMAND, input: unvalidatedCodec(LEASE_COMMAND) };

interface LeaseLink extends NodeLink {
  readonly database: Database;
  readonly engine: Engine;
  readonly binding: Pick<DatabaseBinding, "senderWith" | "sendUpkeep">;
}

/** Returns a source for each table of leases, or undefined if the database has none. */
export function startLeases(link: LeaseLink): ReadonlyMap<string, LeaseSource> | undefined {
  const { database, engine, binding, port, route, stopped } = link;
  const { leases } = database.schema;
  if (leases === undefined) return undefined;
  const node = wholeNodeOf(port);
  const senders = { requestEnd: expirySender(link), sendUpkeep: binding.sendUpkeep };
  new Lessor({ node, database, engine, clock: port.clock, stopped, ...senders }).start();
  const releases = binding.senderWith((entry, request) =>
    route.attempt(entry, request, { essential: true, alwaysForward: true }),
  );
  return new Map([...leases.keys()].map((table) => [table, localSource(link, table, releases)]));
}

function expirySender({ binding, port, route }: LeaseLink): LessorParts["requestEnd"] {
  const node = wholeNodeOf(port);
  const sender = binding.senderWith((entry, request) => {
    // An end that waits, as for an index, must leave its place to the others.
    request.mayRetry = false;
    requireLeader(node);
    return route.attempt(entry, request, { essential: true });
  });
  return async ({ table, recordKey, epoch }) => {
    const key = decodeKey(recordKey, tablePrefix(table).length);
    const input = { table, key, epoch, reason: "expired" };
    // The countdown asks again while its row exists, and the evaluator reports a failure of `onEnd`.
    await sender.send(END, input, { deadlineMs: port.maxDeadlineMs }).catch(() => {});
  };
}

function localSource(link: LeaseLink, table: string, releases: CommandSender): LeaseSource {
  const { port, stopped } = link;
  return {
    table,
    stopped,
    clock: {
      isReal: port.clock.isReal,
      nowMs: () => port.clock.nowMs(),
      after: (delayMs, run) => port.clock.after(delayMs, run),
      wallClockMs: () => port.wallClockMs(),
    },
    deadlineMs: port.defaultDeadlineMs,
    random: () => port.random(),
    warn: (message, lease, error) => port.logger.warn({ lease, error, needsAction: true }, message),
    async renew(lease, options) {
      const [ttlMs = 0] = await sendRenewal(link, { table, lease }, options);
      if (ttlMs > 0) return ttlMs;
      const problem = `${describeLease(table, lease)} has ended, or was never granted: get a new one`;
      throw new CommandRejected(LEASE_COMMAND, "notFound", problem, undefined);
    },
    renewBatch: (batch, options) => sendRenewal(link, { table, batch }, options),
    async release({ key, epoch }, options) {
      try {
        await releases.send(END, { table, key, epoch, reason: "released" }, options);
      } catch (error) {
        const hadEnded = error instanceof CommandRejected;
        if (!hadEnded) throw error;
      }
    },
  };
}

async function sendRenewal(
  { database, port, route }: LeaseLink,
  renewal: RenewalRequest,
  options: StateCallOptions,
): Promise<readonly number[]> {
  const data = encodeRenewal(renewal);
  const request = new CommandRequest(port, options);
  return route.retrier.run(request, async () => {
    if (database.needsMoveIn) throw notYetDatabase();
    const { result } = await route.attempt(data, request, { alwaysForward: true });
    return decodeTtls(result);
  });
}
