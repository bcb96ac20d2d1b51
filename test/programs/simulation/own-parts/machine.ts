// A state machine that chooses among the freedoms of `StateMachine` anew in each call, and asserts the promises of that interface.

import type { LogIndex } from "../../../../src/raft/core/types.js";
import { invalid, RaftNodeError } from "../../../../src/raft/runtime/errors.js";
import type { DurableLog } from "../../../../src/raft/runtime/ports/log.js";
import type { HookedMachine } from "../../../../src/raft/runtime/ports/machine-hooks.js";
import type {
  AppendPosition,
  Command,
  StateContents,
  StateMachineSnapshot,
} from "../../../../src/raft/runtime/ports/state-machine.js";
import { crc32 } from "../../../../src/util/checksum.js";
import { decodeRows, type State } from "./judge.js";
import { MachineState, type StateDisk } from "./machine-state.js";
import { InjectedFault, type Run } from "./run.js";
import { listContents, PINNED_VIEW, pinSnapshot } from "./views.js";

type Results = readonly Uint8Array[];

const IN_ORDER = "all nodes apply the same commands, once and in order";
const UNUSED_BY_BARE_NODE = ["isWatched"] as const;
/** Beyond the default of `hangTimeoutMs`. */
const LONG_APPLY_SECONDS = 6;

export class AwkwardMachine implements HookedMachine {
  readonly state: MachineState;
  readonly inMemory: boolean;
  readonly usesEvaluateHook: boolean;
  readonly evaluatesWhenFull: boolean;
  readonly reuseRestoreBuffer: boolean;
  applyProgress = 0;
  changeChecksum: number | undefined;
  /** Makes the next asynchronous `apply` outlast `hangTimeoutMs`. */
  isNextApplyLong = false;
  /** The commands that were proposed while the disk was full, and are not essential. */
  readonly mustNotGrow = new Set<string>();
  /** The rows whose proposers must wait for a task of `extendApply`. */
  readonly extendedRows = new Set<string>();
  /** The commands that this run has applied since its last restore. */
  readonly appliedNames = new Set<string>();
  #reportFailure: ((error: Error) => void) | undefined;

  constructor(
    private readonly run: Run,
    private readonly disk: StateDisk,
    private readonly log: DurableLog,
  ) {
    this.state = new MachineState(run, disk);
    this.inMemory = disk.kind === "memory";
    this.usesEvaluateHook = run.random.chance(0.5);
    this.evaluatesWhenFull = run.random.chance(0.5);
    this.reuseRestoreBuffer = run.random.chance(0.5);
    this.changeChecksum = run.random.chance(0.8) ? run.random.int(0, 2 ** 32) : undefined;
    for (const name of UNUSED_BY_BARE_NODE)
      Object.defineProperty(this, name, { get: () => run.require(false, `a bare node ignores ${name}`) });
    if (disk.kind === "unreported") Object.defineProperty(this, "durableIndex", { value: undefined });
  }

  get appliedIndex(): LogIndex {
    return this.state.current.index;
  }

  get durableIndex(): LogIndex {
    return this.disk.state.index;
  }

  apply(commands: readonly Command[], appliedIndex: LogIndex): Results | Promise<Results> {
    const { run, state } = this;
    const call = `apply ${commands.length} commands up to ${appliedIndex}`;
    const isInRange = ({ index }: Command): boolean => index > this.appliedIndex && index <= appliedIndex;
    run.require(appliedIndex > this.appliedIndex && commands.every(isInRange), IN_ORDER, call);
    run.require((run.node?.applied ?? 0n) <= this.appliedIndex, "the node is never ahead of its state", call);
    // It may return early after any command, even the last one.
    const returnsEarly = commands.length > 0 && run.random.chance(0.3);
    const taken = returnsEarly ? commands.slice(0, run.random.int(1, commands.length + 1)) : commands;
    const index = (returnsEarly ? taken.at(-1)?.index : undefined) ?? appliedIndex;
    const rows = taken.map((command) => this.#rowOf(command));
    const next: State = { index, rows: [...state.current.rows, ...rows] };
    const finish = (): Results => {
      run.require(
        taken.every((command, at) => this.#rowOf(command) === rows[at]),
        "data does not change during apply",
      );
      state.commit(next, IN_ORDER);
      for (const row of rows) this.appliedNames.add(row.slice(row.indexOf(":") + 1));
      if (this.changeChecksum !== undefined)
        for (const row of rows) this.changeChecksum += crc32(Buffer.from(row));
      if (rows.length > 0 && run.random.chance(0.1)) this.#extend(rows);
      return rows.map((row) => Buffer.from(row));
    };
    if (run.random.chance(0.5)) {
      state.begin(call);
      return finish();
    }
    const work = async (): Promise<Results> => {
      if (run.random.chance(0.5)) state.current = { ...state.current, rows: next.rows };
      if (this.isNextApplyLong) await this.#workLong();
      await run.step("apply");
      return finish();
    };
    return state.alone(call, () => state.changing(work));
  }

  checkProposal(): void {
    const { run } = this;
    run.require(run.node?.isLeader === true, "checkProposal runs on the leader");
    if (run.world.hasFaults && run.random.chance(0.02)) throw invalid("the machine refuses this command");
  }

  /** Adds the position to the command, so that `apply` can compare it with that of the entry. */
  evaluate(command: Uint8Array, { index, term, mustNotGrow }: AppendPosition): Uint8Array | Promise<void> {
    const { run } = this;
    run.called("machine", `evaluate at ${index}`);
    run.require(run.node?.isLeader === true, "evaluate runs on the leader");
    run.require(
      this.log.storage.term(this.appliedIndex) === term,
      "evaluate follows all entries of earlier terms",
    );
    const name = Buffer.from(command).toString();
    run.require(mustNotGrow === this.mustNotGrow.has(name), "mustNotGrow tells of a full disk", name);
    run.require(!mustNotGrow || this.evaluatesWhenFull, "only evaluatesWhenFull passes a full disk", name);
    if (run.random.chance(0.1)) return run.pause();
    if (mustNotGrow) {
      run.world.judge.count("evaluation on a full disk");
      throw new RaftNodeError("noSpace", "the command adds a row");
    }
    return Buffer.from(`${name}@${index}/${term}`);
  }

  snapshot(): Promise<StateMachineSnapshot> {
    this.run.owesSnapshot = false;
    return this.state.alone("snapshot", async () => {
      await this.run.step("snapshot");
      return pinSnapshot(this.run, this.state);
    });
  }

  /** On disk, it either replaces the state in one step, or stores the index 0 first. */
  restore(index: LogIndex, body: AsyncIterable<Uint8Array>): Promise<void> {
    const { run, state } = this;
    run.require(
      index >= this.appliedIndex,
      "restore never goes back",
      `to ${index} from ${this.appliedIndex}`,
    );
    const work = async (): Promise<void> => {
      this.appliedNames.clear();
      if (run.random.chance(0.5)) state.erase();
      else if (this.inMemory) state.current = { ...state.current, rows: [] };
      const chunks: Uint8Array[] = [];
      for await (const chunk of body) {
        await run.step("restore");
        chunks.push(this.reuseRestoreBuffer ? Uint8Array.from(chunk) : chunk);
      }
      state.commit({ index, rows: decodeRows(chunks) }, "restore gets the state at its index");
      run.world.judge.count("restore");
    };
    return state.alone(`restore ${index}`, () => state.changing(work));
  }

  async findSnapshotDamage(body: AsyncIterable<Uint8Array>): Promise<undefined> {
    for await (const _ of body) await this.run.pause();
  }

  contents(): StateContents | undefined | Promise<StateContents> {
    const { run, state } = this;
    if (run.random.chance(0.5))
      return state.alone("contents", () => run.step("contents").then(() => listContents(run, state)));
    state.begin("contents");
    return run.random.chance(0.1) ? undefined : listContents(run, state);
  }

  clear(): Promise<void> {
    const { run, state } = this;
    const isBehindLog = this.appliedIndex + 1n < this.log.storage.firstIndex();
    run.require(run.node === undefined && isBehindLog, "clear is called only at the start, behind the log");
    return state.alone("clear", async () => {
      state.erase();
      await run.step("clear");
    });
  }

  async compactFile(): Promise<void> {
    this.run.called("machine", "compactFile");
    await this.run.step("compactFile");
  }

  spaceChanged(): void {
    this.run.called("machine", "spaceChanged");
  }

  watchStateFailure(listener: (error: Error) => void): void {
    this.run.require(this.#reportFailure === undefined, "watchStateFailure is called once");
    this.#reportFailure = listener;
  }

  /** Reports damage, as a read outside of `apply` may find it. */
  failInBackground(): void {
    const { run, state } = this;
    if (this.#reportFailure === undefined) return;
    run.note("the state fails in the background");
    run.world.judge.count("failed state");
    this.#reportFailure(new InjectedFault("the state is damaged"));
    run.clock.after(0, () => {
      state.brokenBy ??= "a failure in the background";
    });
  }

  async close(): Promise<void> {
    const { run, state } = this;
    const pins = [...run.held].map(({ name }) => name).filter((name) => name === PINNED_VIEW);
    const pending = [...state.inFlight, ...pins];
    run.require(
      pending.length === 0 || run.isOverdue,
      "close waits for the other calls until the stop times out",
      `${pending}`,
    );
    await run.close("machine");
    state.store();
  }

  #rowOf({ index, term, data }: Command): string {
    const [name, position = `${index}/${term}`] = Buffer.from(data).toString().split("@");
    this.run.require(position === `${index}/${term}`, "evaluate gets the position of the entry");
    return `${index}:${name}`;
  }

  async #workLong(): Promise<void> {
    const { run } = this;
    const progresses = run.random.chance(0.5);
    this.isNextApplyLong = false;
    for (let second = 0; second < LONG_APPLY_SECONDS; second += 1) {
      if (progresses) this.applyProgress += 1;
      await run.sleep(1_000);
    }
    if (run.node?.status().state !== "running") return;
    const kind = run.node.impairment?.kind;
    if (progresses) run.require(kind !== "applyHangs", "an apply that progresses does not hang");
    else run.require(kind !== undefined, "an apply without progress is reported");
    run.world.judge.count(progresses ? "long apply" : "hanging apply");
  }

  #extend(rows: readonly string[]): void {
    const { run, state, extendedRows } = this;
    void run.node?.internals.extendApply(async () => {
      state.inFlight.add("extendApply");
      for (const row of rows) extendedRows.add(row);
      await state.changing(() => run.step("extendApply")).finally(() => state.inFlight.delete("extendApply"));
      extendedRows.clear();
    });
  }
}
