// Makes calls to real nodes and checks their guarantees: an acknowledged command is applied once with its own result, a
// definitely refused command is never applied, and a read sees all earlier acknowledged writes.

import { RaftNodeError } from "../../src/raft/runtime/errors.js";
import type { RaftNodeErrorCode } from "../../src/raft/runtime/outcomes.js";
import type { ReadIndexOptions } from "../../src/raft/runtime/requests/reads.js";
import type { Group, Station } from "./node-harness.js";
import { bytesOf, textOf } from "./node-machine.js";

/** After these codes, a command is never applied. After others, `mayBeApplied` decides. */
const DEFINITE_REFUSALS: ReadonlySet<RaftNodeErrorCode> = new Set([
  "notLeader",
  "proposalDropped",
  "inboxFull",
  "noSpace",
  "tooLarge",
  "invalidArgument",
]);

export class Callers {
  /** The number of calls with each outcome. */
  readonly outcomes = new Map<string, number>();
  readonly #acknowledged: string[] = [];
  readonly #refused: string[] = [];
  readonly #violations: string[] = [];
  #commands = 0;

  propose({ id, node }: Station, deadlineMs: number): void {
    this.#commands += 1;
    const text = `c${this.#commands}`;
    node.propose(bytesOf(text), { deadlineMs }).then(
      ({ index, result }) => {
        this.#acknowledged.push(text);
        this.count("applied");
        if (textOf(result) === `${text}@${index}`) return;
        this.#violations.push(
          `${text} on node ${id} got the wrong result at index ${index}: ${textOf(result)}`,
        );
      },
      (error: unknown) => {
        const { code, mayBeApplied } = this.failed("", error);
        if (!mayBeApplied) this.#refused.push(text);
        else if (DEFINITE_REFUSALS.has(code))
          this.#violations.push(`${text} failed with ${code}, but mayBeApplied is true`);
      },
    );
  }

  read({ id, node, machine }: Station, options: ReadIndexOptions): void {
    const before = [...this.#acknowledged];
    node.readIndex(options).then(
      () => {
        this.count("read");
        const seen = new Set(machine.commands);
        const missing = before.filter((text) => !seen.has(text));
        if (missing.length === 0) return;
        const how = options.lease === true ? "by lease" : "by majority";
        this.#violations.push(
          `a read ${how} on node ${id} did not see ${missing.join()}, acknowledged before it began`,
        );
      },
      (error: unknown) => this.failed("read ", error),
    );
  }

  /** Tracks a call that changes the group and may fail. */
  ask(change: Promise<unknown>): void {
    change.then(
      () => this.count("changed"),
      (error: unknown) => this.failed("change ", error),
    );
  }

  /** Counts a failed call. @throws the error itself if it is not a RaftNodeError */
  failed(call: string, error: unknown): RaftNodeError {
    if (!(error instanceof RaftNodeError)) throw error;
    this.count(`${call}${error.code}`);
    return error;
  }

  count(what: string): void {
    this.outcomes.set(what, (this.outcomes.get(what) ?? 0) + 1);
  }

  /** Returns the violated guarantees of a settled group. */
  complaints(group: Group, leader: Station): readonly string[] {
    const violations = [...this.#violations];
    const { commands } = leader.machine;
    const kept = new Set(commands);
    const repeated = commands.filter((text, at) => commands.indexOf(text) !== at);
    if (repeated.length > 0) violations.push(`applied more than once: ${repeated.join()}`);
    const lost = this.#acknowledged.filter((text) => !kept.has(text));
    if (lost.length > 0) violations.push(`acknowledged and lost: ${lost.join()}`);
    const unwanted = this.#refused.filter((text) => kept.has(text));
    if (unwanted.length > 0) violations.push(`definitely refused but applied: ${unwanted.join()}`);
    for (const { id, node, warnings } of group.stations) {
      const { state } = node.status();
      if (state !== "running") violations.push(`node ${id} is ${state}: ${warnings.join("; ")}`);
    }
    for (const { id, node, machine } of group.membersOf(leader)) {
      if (machine.commands.join() !== commands.join())
        violations.push(`node ${id} holds ${machine.commands.join()}, its leader ${commands.join()}`);
      if (node.membership.index !== leader.node.membership.index)
        violations.push(`node ${id} and its leader know different memberships`);
    }
    return violations;
  }
}
