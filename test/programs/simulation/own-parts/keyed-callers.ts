// Writes with idempotency keys, and repeats them at once, after a failure and much later, on whichever node leads by then.

import { RaftNodeError } from "../../../../src/raft/runtime/errors.js";
import type { RaftNode } from "../../../../src/raft/runtime/raft-node.js";
import { digestOf, tagOf } from "../../../../src/raft/runtime/receipts/tag.js";
import { isResultLost } from "../../../../src/testing/simulator/write-retries.js";
import type { Parts } from "./member.js";
import type { World } from "./world.js";

export const AT_MOST_ONCE = "a key reaches apply at most once, and a retry gets the first result and index";

export class KeyedCallers {
  /** Each name is both a command and its key. */
  readonly #names: string[] = [];
  /** The keys that have had no response. Their entries may be in any state, so they are repeated most often. */
  readonly #unanswered = new Set<string>();

  constructor(private readonly world: World) {}

  write(parts: Parts, node: RaftNode): Promise<unknown> {
    const { random } = parts.run;
    const candidates = random.pick([[], [], [...this.#unanswered], this.#names.slice(-5), this.#names]);
    if (candidates.length > 0) return this.#send(parts, node, random.pick(candidates));
    const name = `k${this.#names.length + 1}`;
    this.#names.push(name);
    this.#unanswered.add(name);
    return this.#send(parts, node, name);
  }

  /** Repeats every key, so that no lost receipt goes unnoticed. Resolves with whether all have got a final response. */
  async repeatAll(parts: Parts, node: RaftNode): Promise<boolean> {
    const ended = await Promise.all(this.#names.map((name) => this.#send(parts, node, name)));
    return ended.every(Boolean);
  }

  requireAppliedOnce(): void {
    for (const name of this.#names) {
      const rows = this.#rowsOf(name);
      this.world.judge.require(rows.length === 1, AT_MOST_ONCE, `${name} has the rows [${rows}]`);
    }
  }

  async #send({ run, log, machine }: Parts, node: RaftNode, name: string): Promise<boolean> {
    const { judge } = this.world;
    // The machine expects to know of each command whether it was proposed on a full disk.
    if (log.space.state !== "ok") return false;
    const isRetry = this.#rowsOf(name).length > 0;
    const options = {
      tag: tagOf(name, digestOf(name), false),
      deadlineMs: run.random.pick([20, 3_000, 3_000]),
    };
    try {
      const { index, result } = await node.propose(Buffer.from(name), options);
      const [row, rows] = [`${index}:${name}`, this.#rowsOf(name).join()];
      run.require(
        rows === row && Buffer.from(result).toString() === row,
        AT_MOST_ONCE,
        `${row} of [${rows}]`,
      );
      judge.count(isRetry ? "repeated key" : "new key");
    } catch (error) {
      run.require(error instanceof RaftNodeError, "a proposal fails with a RaftNodeError", String(error));
      if (!isResultLost(error)) return false;
      run.require(this.#rowsOf(name).length === 1, AT_MOST_ONCE, `${name} is reported as applied`);
      run.require(!machine.appliedNames.has(name), "a running node keeps a result that it has applied", name);
      judge.count("lost result");
    }
    this.#unanswered.delete(name);
    return true;
  }

  #rowsOf(name: string): readonly string[] {
    return this.world.judge.rows.filter((row) => row.endsWith(`:${name}`));
  }
}
