// Decides on the leader whether a command may enter the log, and adds the migrations that it needs.

import { invalid, RaftNodeError } from "../raft/runtime/errors.js";
import type { AppendPosition } from "../raft/runtime/ports/state-machine.js";
import { asBuffer } from "../util/bytes.js";
import { messageOf } from "../util/thrown.js";
import { encodeEntry, formatAllowedBy } from "./entries.js";
import type { Migration } from "./sql/migrations.js";
import type { SqliteState } from "./sqlite-state.js";

/** How far the leader has applied the log. */
interface Position {
  readonly appliedIndex: bigint;
  readonly format: number;
}

export class Admission<C> {
  /** The index of the last entry with which this node, as the leader, has allowed a format. */
  #allowIndex = 0n;
  #nextApply: PromiseWithResolvers<void> | undefined;

  constructor(
    private readonly program: SqliteState<C>,
    private readonly migrations: readonly Migration[],
  ) {}

  /** See `StateMachine.evaluate`. */
  evaluate(
    bytes: Uint8Array,
    { index, maxBytes }: AppendPosition,
    state: Position,
  ): Uint8Array | Promise<void> {
    // An index is named again if its entry was lost.
    if (index <= this.#allowIndex) this.#allowIndex = 0n;
    const command = asBuffer(bytes);
    const raised = formatAllowedBy(command);
    if (raised === undefined) {
      const format = this.#formatOf(command);
      if (format > Math.max(state.format, 1)) return this.#waitOrRefuse(format, state);
    } else if (!Number.isInteger(raised) || raised < 1 || raised > this.migrations.length) {
      throw invalid(`this release has no format ${raised}`);
    }
    const data = encodeEntry(command, this.migrations.slice(state.format, raised ?? 1));
    if (data.length > maxBytes)
      throw new RaftNodeError("tooLarge", `the command is ${data.length - maxBytes} bytes too large`);
    if (raised !== undefined) this.#allowIndex = index;
    return data;
  }

  /** Must be called whenever the state has advanced. */
  applied(): void {
    this.#nextApply?.resolve();
    this.#nextApply = undefined;
  }

  /** A follower can finish a migration before the leader does, and its program then sends the new commands. */
  #waitOrRefuse(format: number, { appliedIndex }: Position): Promise<void> {
    if (appliedIndex >= this.#allowIndex)
      throw invalid(
        `the command has format ${format}, which is not allowed yet: await formats.require(${format})`,
      );
    this.#nextApply ??= Promise.withResolvers();
    return this.#nextApply.promise;
  }

  #formatOf(command: Buffer): number {
    try {
      const parsed = this.program.parse(Buffer.from(command));
      if (parsed instanceof Promise) {
        parsed.catch(() => {});
        throw new TypeError("parse must be synchronous");
      }
      if (this.program.formatOf === undefined) return 1;
      const format = this.program.formatOf(parsed);
      if (Number.isInteger(format)) return format;
      throw new TypeError(`formatOf must return an integer, not ${format}`);
    } catch (cause) {
      if (cause instanceof RaftNodeError) throw cause;
      const problem = `the state machine refused the command: ${messageOf(cause)}`;
      throw new RaftNodeError("invalidArgument", problem, { cause });
    }
  }
}
