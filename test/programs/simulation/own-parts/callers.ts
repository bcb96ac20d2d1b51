// The program around the nodes. It writes, reads and takes backups, and asserts the promises of `RaftNode`.

import { snapshotPosition } from "../../../../src/raft/core/messages.js";
import { RaftNodeError } from "../../../../src/raft/runtime/errors.js";
import type { SnapshotReader } from "../../../../src/raft/runtime/ports/snapshot-store.js";
import type { RaftNode } from "../../../../src/raft/runtime/raft-node.js";
import { rowsOfBody } from "./judge.js";
import type { Parts } from "./member.js";
import type { World } from "./world.js";

export class Callers {
  readonly #acknowledged: string[] = [];
  readonly #refused = new Set<string>();
  #writes = 0;

  constructor(private readonly world: World) {}

  /** Resolves with whether the write was acknowledged. */
  async write({ run, log, machine }: Parts, node: RaftNode): Promise<boolean> {
    this.#writes += 1;
    const name = `w${this.#writes}`;
    const data = Buffer.from(name);
    const essential = run.random.chance(0.1);
    const hasSpace = log.space.state === "ok" || (essential && log.space.state === "full");
    if (!hasSpace) machine.mustNotGrow.add(name);
    try {
      const deadlineMs = run.random.pick([20, 3_000, 3_000]);
      const { index, result } = await node.propose(data, { deadlineMs, essential });
      const row = `${index}:${name}`;
      run.require(Buffer.from(result).toString() === row, "a result reaches its proposer", row);
      run.require(!machine.extendedRows.has(row), "a response waits for extendApply", row);
      run.require(hasSpace, "a full disk refuses commands", row);
      run.require(!run.hasFailed, "a failed node acknowledges nothing", row);
      this.#acknowledged.push(row);
      this.world.judge.count(node.isAsleep ? "write while asleep" : "write");
      return true;
    } catch (error) {
      run.require(error instanceof RaftNodeError, "a proposal fails with a RaftNodeError", String(error));
      if (error instanceof RaftNodeError && error.outcome === "notApplied") this.#refused.add(name);
      return false;
    } finally {
      // The caller owns its buffer again.
      data.fill("!");
    }
  }

  /** Resolves with whether the read was served. */
  async read({ run, machine }: Parts, node: RaftNode): Promise<boolean> {
    const expected = [...this.#acknowledged];
    const index = await node.readIndex({ lease: run.random.chance(0.5) }).catch(() => undefined);
    if (index === undefined) return false;
    // A machine that changes its state in place makes reads wait.
    while (machine.state.inFlight.size > 0) await run.pause();
    if (machine.state.brokenBy !== undefined) return false;
    const rows = new Set(machine.state.current.rows);
    const missing = expected.filter((row) => !rows.has(row));
    run.require(missing.length === 0, "a read sees every acknowledged write", `lacks ${missing}`);
    this.world.judge.count("read");
    return true;
  }

  async backUp({ run }: Parts, node: RaftNode): Promise<void> {
    const take = run.random.chance(0.5);
    const { applied } = node;
    const { snapshot, body } = await node.internals.openSnapshot({ take });
    const { index } = snapshotPosition(snapshot);
    const rows = await readRows(body).finally(() => body.close());
    run.require(!take || index >= applied, "a new backup has all that was applied");
    run.requireInHistory({ index, rows }, "a backup is the state at its index");
    this.world.judge.count("backup");
  }

  requireRefusalsFinal(): void {
    const { judge } = this.world;
    const applied = judge.rows.filter((row) => this.#refused.has(row.split(":")[1] ?? ""));
    judge.require(applied.length === 0, "a refused write is not applied", `${applied}`);
  }
}

async function readRows(body: SnapshotReader): Promise<readonly string[]> {
  const chunks: Uint8Array[] = [];
  for (let offset = 0; offset < body.sizeBytes;) {
    const chunk = await body.read(offset, body.sizeBytes);
    chunks.push(chunk);
    offset += chunk.length;
  }
  return rowsOfBody(chunks);
}
