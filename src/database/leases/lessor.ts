// The leader's side of a database's leases: it keeps the countdowns of each term, and serves renewals.
//
// A renewal restarts the countdown, and is acknowledged when a majority has confirmed the leader afterwards. Any later leader is
// thus elected after the holder sent the renewal, and grants a whole TTL from then. If its release has lowered that TTL, it grants
// the recorded one once more.

import { isDeepStrictEqual } from "node:util";
import { TICK_MS } from "../../protocol/lease-clock.js";
import type { Term } from "../../raft/core/types.js";
import { requireLeader } from "../../raft/routing/leader-router.js";
import type { CallOptions } from "../../raft/runtime/calls/calls.js";
import { invalid, RaftNodeError } from "../../raft/runtime/errors.js";
import type { WithInternals } from "../../raft/runtime/node-internals.js";
import type { RaftNode } from "../../raft/runtime/raft-node.js";
import type { ProposeResult } from "../../raft/runtime/requests/proposals.js";
import type { Clock } from "../../util/clock.js";
import { delay } from "../../util/delay.js";
import { onAbortOf } from "../../util/shared-signal.js";
import { runInBackground } from "../../util/work.js";
import type { LeaseTtls } from "../engine/catalog.js";
import type { Database } from "../engine/database.js";
import { decodeLeaseRequest, type LocatedLease, locate } from "../engine/lease-rows.js";
import type { UpkeepParts } from "../engine/upkeep/upkeep.js";
import type { Engine } from "../engine-port.js";
import type { CompiledLeases } from "../machine.js";
import { describeLease } from "../protocol/leases/lease-id.js";
import { DurableBackend } from "../state/durable-backend.js";
import { Confirmations } from "./confirmations.js";
import { Countdowns, type CountdownsOptions } from "./countdowns.js";
import { encodeTtls, renewalIn } from "./renewal-request.js";

export interface LessorParts extends Pick<CountdownsOptions, "requestEnd"> {
  readonly node: Pick<RaftNode, "isLeader" | "leaderId" | "term" | "on" | "readIndex"> &
    WithInternals<"confirmMajority" | "serveFromMemory">;
  readonly database: Database;
  readonly engine: Pick<Engine, "backend">;
  readonly clock: Clock;
  readonly stopped: AbortSignal;
  readonly sendUpkeep: UpkeepParts["send"];
}

interface Leadership {
  readonly countdowns: Countdowns;
  readonly confirmations: Confirmations;
  readonly ending: AbortController;
}

export class Lessor {
  #leadership: Leadership | undefined;

  constructor(private readonly parts: LessorParts) {}

  start(): void {
    const { node, database, stopped } = this.parts;
    if (database.hasLessor) return;
    database.hasLessor = true;
    node.internals.serveFromMemory((data, options = {}) => {
      const request = renewalIn(data);
      return request === undefined ? undefined : this.#serve(request, options);
    });
    node.on("role", () => this.#followLeadership());
    onAbortOf(stopped, () => this.#followLeadership());
    this.#followLeadership();
  }

  #followLeadership(): void {
    const { node, database, stopped } = this.parts;
    const term = node.isLeader && !stopped.aborted ? node.term : undefined;
    if (this.#leadership?.countdowns.term === term) return;
    this.#leadership?.ending.abort();
    this.#leadership?.countdowns.stop();
    this.#leadership = term === undefined ? undefined : this.#beginTerm();
    database.countdowns = this.#leadership?.countdowns;
  }

  #beginTerm(): Leadership {
    const { node, database, clock, requestEnd } = this.parts;
    const { term } = node;
    const confirmations = new Confirmations(node, term, clock);
    const tables = [...(database.schema.leases?.values() ?? [])];
    const onExpired = (): void => {
      database.expiredLeases += 1;
    };
    const countdowns = new Countdowns({ term, clock, confirmations, tables, requestEnd, onExpired });
    const ending = new AbortController();
    void this.#takeOver(countdowns, ending.signal);
    return { countdowns, confirmations, ending };
  }

  async #takeOver(countdowns: Countdowns, signal: AbortSignal): Promise<void> {
    const { node, database, engine, clock } = this.parts;
    const { term } = countdowns;
    await this.#retry(signal, async () => {
      await database.until(() => !database.needsMoveIn, [signal]);
      await node.readIndex({ signal });
      const longer = longerTtls(database);
      // The next leader must learn of a TTL before any holder does.
      await this.#record({ ...ownTtls(database), ...longer }, term);
      const { backend } = engine;
      if (!signal.aborted && backend instanceof DurableBackend)
        await runInBackground(countdowns.begin(backend.records, longer), clock);
    });
    const earlierTtls = Object.values(longerTtls(database));
    if (earlierTtls.length === 0) return;
    // After this time, no holder relies on an earlier leader.
    await delay(clock, Math.max(...earlierTtls), signal);
    await this.#retry(signal, () => this.#record(ownTtls(database), term));
  }

  async #record(ttls: LeaseTtls, term: Term): Promise<void> {
    const { database, sendUpkeep } = this.parts;
    if (!isRecorded(database, ttls)) await sendUpkeep({ name: "(ttls)", input: { ttls, term } });
  }

  /** Repeats a step until it succeeds, or the term ends. */
  async #retry(signal: AbortSignal, step: () => Promise<void>): Promise<void> {
    while (!signal.aborted) {
      try {
        return await step();
      } catch {
        // The node itself reports a missing majority, and stops if its state cannot be read.
        await delay(this.parts.clock, TICK_MS, signal);
      }
    }
  }

  async #serve(request: string, options: CallOptions): Promise<ProposeResult> {
    const { node, database, engine } = this.parts;
    requireLeader(node);
    const { leases, fields } = decodeLeaseRequest(database.schema, request);
    const { lease, batch } = fields;
    const ttls = Array.isArray(batch)
      ? await this.#renewBatch(leases, batch)
      : [await this.#renew(leases, locate(leases.table, lease), options)];
    return { index: engine.backend.appliedIndex, result: encodeTtls(ttls) };
  }

  /** Leaves every lease that needs more than a confirmation to a single renewal, so that it delays no other. */
  async #renewBatch(leases: CompiledLeases, batch: readonly unknown[]): Promise<number[]> {
    const { countdowns, confirmations } = this.#requireLeadership();
    const ttls = batch.map((lease) => countdowns.renew(leases, locate(leases.table, lease)));
    await confirmations.confirmSoon();
    return ttls;
  }

  /** Returns the TTL, or 0 if a linearizable read has found no such lease. */
  async #renew(leases: CompiledLeases, lease: LocatedLease, options: CallOptions): Promise<number> {
    const known = this.#requireLeadership().countdowns.rowOf(leases, lease);
    if (known?.epoch !== lease.epoch || known.problem !== undefined) await this.parts.node.readIndex(options);
    const { countdowns, confirmations } = this.#requireLeadership();
    const row = countdowns.rowOf(leases, lease);
    if (row === undefined || (row.epoch ?? lease.epoch) !== lease.epoch) return 0;
    if (row.problem !== undefined)
      throw invalid(
        `${describeLease(leases.table, lease)} cannot be renewed, and never expires: ${row.problem}`,
      );
    // The router retries, so the caller waits for the outcome of that entry.
    if (countdowns.isEnding(lease))
      throw new RaftNodeError(
        "proposalDropped",
        `the end of ${describeLease(leases.table, lease)} is in flight`,
      );
    const ttlMs = countdowns.renew(leases, lease);
    await confirmations.confirm(options);
    return ttlMs;
  }

  /** @throws RaftNodeError, which is retryable */
  #requireLeadership(): Leadership {
    requireLeader(this.parts.node);
    if (this.#leadership?.countdowns.isRunning === true) return this.#leadership;
    throw new RaftNodeError("proposalDropped", "the leader has not taken over the leases yet");
  }
}

// Keeps the longest `leases.NAME.ttlMs` on which a holder may rely in the catalog. A leader whose release has a lower option thus knows
// what an earlier leader may have granted, and grants that once more.

/** Returns the options of this node's release. */
function ownTtls({ schema }: Database): LeaseTtls {
  const tables = [...(schema.leases?.values() ?? [])];
  return Object.fromEntries(
    tables.flatMap(({ table, ttlMs }) => (ttlMs === undefined ? [] : [[table, ttlMs]])),
  );
}

/** Returns the recorded TTLs that exceed the options of this node's release. */
function longerTtls(database: Database): LeaseTtls {
  const recorded = Object.entries(database.catalog.leaseTtls ?? {});
  return Object.fromEntries(
    recorded.filter(([table, ttlMs]) => ttlMs > (database.schema.leases?.get(table)?.ttlMs ?? 0)),
  );
}

function isRecorded({ catalog }: Database, ttls: LeaseTtls): boolean {
  return isDeepStrictEqual(catalog.leaseTtls ?? {}, ttls);
}
