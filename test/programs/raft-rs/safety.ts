// Checks the safety properties of Raft that can be observed from outside the nodes.

import { type AppliedEntry, hex, type Member, type Output } from "./members.js";

export class SafetyViolation extends Error {
  override readonly name = "SafetyViolation";
}

export class SafetyChecker {
  readonly #leaders = new Map<bigint, Member>();
  readonly #entries = new Map<bigint, AppliedEntry & { readonly by: Member }>();
  /** The data of the newest entries, by node. */
  readonly #applied = new Map<bigint, Set<string>>();
  readonly #appliedTo = new Map<bigint, bigint>();
  readonly #reads = new Map<string, bigint>();
  #newestApplied = 0n;

  get leadersByImplementation(): ReadonlyMap<string, number> {
    const counts = new Map<string, number>();
    for (const { implementation } of this.#leaders.values())
      counts.set(implementation, (counts.get(implementation) ?? 0) + 1);
    return counts;
  }

  /** @throws SafetyViolation */
  check(member: Member, { term, role, applied, reads }: Output): void {
    if (role === "leader") this.#checkLeader(member, term);
    for (const entry of applied) this.#checkEntry(member, entry);
    for (const { index, requestCtx } of reads) {
      const atLeast = this.#reads.get(hex(requestCtx)) ?? 0n;
      if (index >= atLeast) continue;
      throw new SafetyViolation(
        `node ${member.id} may read at index ${index}, but ${atLeast} was applied on some node before the read began`,
      );
    }
  }

  /** Returns the context for a read that must see everything that any node has applied so far. */
  beginRead(): Uint8Array {
    const context = Buffer.from(`read ${this.#reads.size}`);
    this.#reads.set(hex(context), this.#newestApplied);
    return context;
  }

  haveApplied(ids: readonly bigint[], data: string): boolean {
    const sought = hex(Buffer.from(data));
    return ids.length > 0 && ids.every((id) => this.#applied.get(id)?.has(sought) === true);
  }

  #checkLeader(member: Member, term: bigint): void {
    const known = this.#leaders.get(term) ?? member;
    this.#leaders.set(term, known);
    if (known === member) return;
    throw new SafetyViolation(`nodes ${known.id} and ${member.id} both lead in term ${term}`);
  }

  #checkEntry(member: Member, entry: AppliedEntry): void {
    const { index, term, data } = entry;
    const known = this.#entries.get(index) ?? { ...entry, by: member };
    this.#entries.set(index, known);
    if (known.term !== term || known.data !== data) {
      throw new SafetyViolation(
        `at index ${index}, node ${known.by.id} applied ${known.data} of term ${known.term}, node ${member.id} ${data} of term ${term}`,
      );
    }
    const before = this.#appliedTo.get(member.id) ?? 0n;
    if (index <= before) throw new SafetyViolation(`node ${member.id} applied ${index} after ${before}`);
    this.#appliedTo.set(member.id, index);
    this.#applied.set(member.id, (this.#applied.get(member.id) ?? new Set()).add(data));
    if (index > this.#newestApplied) this.#newestApplied = index;
  }
}
