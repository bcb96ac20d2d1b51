// Each of these bugs breaks one rule on which leases rely. See ../../mutants.ts for how they are applied.

import type { Mutant } from "../../mutants.js";
import { LEASES_THEME } from "./simulation.js";

const BUGS: readonly Omit<Mutant, "theme">[] = [
  {
    name: "renewal not confirmed",
    why: "a former leader renews a lease that its successor has expired",
    find: "await confirmations.confirm(options); return ttlMs;",
    replace: "return ttlMs;",
  },
  {
    name: "batch of renewals not confirmed",
    why: "a former leader renews leases that its successor has expired",
    find: "await confirmations.confirmSoon();",
    replace: "",
  },
  {
    name: "confirmation of a later leader accepted",
    why: "the renewal has restarted only the countdown of a term that is over",
    find: "if (!this.node.isLeader || this.node.term !== this.term) throw",
    replace: "if (false) throw",
  },
  {
    name: "forwarded expiry trusted",
    why: "a lease ends although this leader has renewed it",
    find: "countdowns?.dueReason(lease)",
    replace: '(countdowns?.dueReason(lease) ?? "expired")',
  },
  {
    name: "renewal during the end",
    why: "it is acknowledged while the expiry commits",
    find: "return this.#ends.has(recordKey);",
    replace: "return false;",
  },
  {
    name: "epoch not checked by an end",
    why: "it deletes the row of the next holder",
    find: "|| row?.epoch !== epoch ||",
    replace: "||",
  },
  {
    name: "epoch not checked by a countdown",
    why: "a holder whose lease has expired renews that of the next one",
    find: "return countdown?.epoch === epoch ?",
    replace: "return true ?",
  },
  {
    name: "end ignores the writes in flight",
    why: "a lease ends twice, or deletes the row of the next holder",
    find: "records: this.#pending.records, tables:",
    replace: "records: this.backend.records, tables:",
  },
  {
    name: "end leaves its row",
    why: "the writes of onEnd are committed without the deletion",
    find: "tables[table]?.delete(key as TableKey);",
    replace: "",
  },
  {
    name: "notFound without a linearizable read",
    why: "a former leader denies a lease that its successor has granted",
    find: "!== undefined) await this.parts.node.readIndex(options);",
    replace: "!== undefined);",
  },
  {
    name: "TTL counted from the response",
    why: "a holder relies on its lease for too long after a slow response",
    find: "const sent = readClocks(clock); return { sent, ttlMs: await renew() };",
    replace: "return { ttlMs: await renew(), sent: readClocks(clock) };",
  },
  {
    name: "holder ignores its wall clock",
    why: "it relies on its lease after its machine was suspended",
    find: "Math.max(clock.nowMs() - steadyMs, clock.wallClockMs() - dateMs)",
    replace: "clock.nowMs() - steadyMs",
  },
  {
    name: "new leader does not scan",
    why: "rows that nobody renews never expire",
    find: "for (const [key, text] of rows) this.#follow(leases, key, text);",
    replace: "",
  },
  {
    name: "timer kept after the last row",
    why: "a group without leases never becomes idle",
    find: "if (this.size === 0) this.#stopTimers();",
    replace: "",
  },
];

export const LEASE_MUTANTS = BUGS.map((bug) => ({
  ...bug,
  name: `leases: ${bug.name}`,
  theme: LEASES_THEME,
}));
