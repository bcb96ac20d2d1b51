// Replays the log of a run one command at a time, to find the first command that goes wrong and the reason.
//
// The reference replica only applies commands. Each other replica differs from it in one respect, so a divergence has one cause:
// the twin sees other clocks and random numbers, the restored one was rebuilt from a snapshot just before the command, and the
// lagging one receives nothing but snapshots. Finally, the nodes of the run must match the reference.
// In an upgrade, the previous release applies the commands too, for as long as it could be a member.

import { TypedStateMachine } from "../../database/typed-state-machine.js";
import type { LogIndex } from "../../raft/core/types.js";
import type { StateMachine } from "../../raft/runtime/ports/state-machine.js";
import { messageOf } from "../../util/thrown.js";
import type { MachineDriver, OpenMachine } from "../cluster/machine-driver.js";
import { MachineFolder } from "../cluster/machine-folder.js";
import { copyOf } from "../command-copy.js";
import type { Random } from "../time/random.js";
import { Ambient } from "./ambient.js";
import {
  canFollow,
  dropsTables,
  isBlank,
  precedesMoveIn,
  RELEASES_DIFFER,
  VERSION_HINT,
} from "./compatibility.js";
import { type FailureKind, Finding } from "./failure.js";
import {
  digestOf,
  type Inspector,
  resultText,
  type Step,
  snapshotOf,
  unlessBuilding,
  type ViewHistory,
  type Witness,
} from "./recording.js";
import { difference, differences, type StateView, viewOf } from "./state-view.js";

/** The twin's clock is off by up to two years, so that every comparison with a deadline can go the other way. */
const MAX_SKEW_MS = 2 * 365 * 24 * 3_600_000;

const NOT_DETERMINISTIC = "apply is not deterministic: two replicas applied the same commands and differ";
const INCOMPLETE_SNAPSHOT = "the snapshot omits or changes part of the state";
const STATE_NOT_KEPT = "the states differ. To see where, simulate a smaller state or fewer steps.";
const LOCAL_FIELDS_HINT =
  "If a field is local to each node on purpose, exclude it with the `compare` option.";

export interface AuditParts<Subject> {
  readonly driver: MachineDriver<unknown, Subject>;
  readonly previous: MachineDriver<unknown, Subject> | undefined;
  readonly inspect: Inspector<Subject>;
  readonly invariant: ((subject: Subject) => unknown) | undefined;
  readonly random: Random;
  readonly viewHistory: ViewHistory;
}

/** A replica's result and state after a step. */
interface Outcome {
  readonly result: string;
  readonly view: StateView;
}

type ReplicaName = "reference" | "twin" | "restored" | "lagging" | "previous" | "upgraded" | "downgraded";
type Replica<Subject> = OpenMachine<unknown, Subject>;

export class Audit<Subject> {
  readonly #folders = new Map<ReplicaName, MachineFolder>();
  readonly #replicas = new Map<ReplicaName, Replica<Subject>>();

  constructor(private readonly parts: AuditParts<Subject>) {}

  /** Checks the next step. @throws Finding */
  async check(step: Step): Promise<void> {
    const { random } = this.parts;
    const seed = random.int(0, 2 ** 31);
    const usual = (): Ambient => new Ambient(step.nowMs, seed);
    const skewed = new Ambient(step.nowMs + random.int(-MAX_SKEW_MS, MAX_SKEW_MS), random.int(0, 2 ** 31));

    if (await this.#movesIn(step, usual)) return;
    const expected = await this.#advance("reference", step, usual());
    const thrown = this.parts.driver.exceptionIn(expected.result);
    if (thrown !== undefined) throw new Finding("exception", `a command handler threw: ${thrown}`);
    requireNoFailedBackfill((await this.#replica("reference", usual())).stateMachine);
    const twin = this.#compare(expected, await this.#advance("twin", step, skewed));
    if (twin.length > 0)
      throw new Finding("nondeterminism", NOT_DETERMINISTIC, [...twin, causeOf(skewed.reads)]);
    if (this.#replicas.has("restored")) {
      const restored = this.#compare(expected, await this.#advance("restored", step, usual()));
      const summary = `${INCOMPLETE_SNAPSHOT}: a replica that was just restored applies a command differently`;
      if (restored.length > 0) throw new Finding("snapshot", summary, restored);
    }
    if (step.index > 0n) await this.#checkSnapshot(step.index, expected.view, usual(), skewed);
    await this.#checkUpgrade(step, expected, usual);
    await this.#checkInvariant(expected.view);
    this.#checkNodes(step, expected);
  }

  async close(): Promise<void> {
    await Promise.allSettled(
      [...this.#replicas.values()].map(async ({ stateMachine }) => stateMachine.close()),
    );
    for (const folder of this.#folders.values()) folder.remove();
  }

  async #replica(name: ReplicaName, ambient: Ambient): Promise<Replica<Subject>> {
    const known = this.#replicas.get(name);
    if (known !== undefined) return known;
    const folder = new MachineFolder();
    this.#folders.get(name)?.remove();
    this.#folders.set(name, folder);
    const context = folder.contextFor(name === "twin" ? 2n : 1n, new Map());
    const { driver, previous = driver } = this.parts;
    const release = name === "previous" || name === "downgraded" ? previous : driver;
    const replica = await ambient.run(() => release.open(context));
    this.#replicas.set(name, replica);
    return replica;
  }

  async #advance(
    name: "reference" | "twin" | "restored",
    { index, command }: Step,
    ambient: Ambient,
  ): Promise<Outcome> {
    const replica = await this.#replica(name, ambient);
    const commands = command === undefined ? [] : [copyOf(command)];
    const apply = () => ambient.run(() => replica.stateMachine.apply(commands, index));
    const source =
      name === "restored" ? "apply, on a replica that was just restored from a snapshot," : "apply";
    const [result] =
      index === 0n ? [] : await guarded(name === "restored" ? "snapshot" : "exception", source, apply);
    return { result: resultText(result), view: await this.#view(replica) };
  }

  /** A release that has deleted `previous` begins with the state that the earlier one has made a database. */
  async #movesIn({ index, command }: Step, usual: () => Ambient): Promise<boolean> {
    if (this.parts.previous === undefined) return false;
    const reference = await this.#replica("reference", usual());
    const previous = await this.#replica("previous", usual());
    const isBefore = (): boolean => precedesMoveIn(previous.stateMachine, reference.stateMachine);
    if (!isBefore()) return false;
    await guarded("upgrade", "the previous release", () =>
      usual().run(() => previous.stateMachine.apply(command === undefined ? [] : [command], index)),
    );
    if (isBefore()) return true;
    const body = await snapshotOf(previous);
    for (const replica of [reference, await this.#replica("twin", usual())])
      await replica.stateMachine.restore(index, chunksOf(body));
    return true;
  }

  async #checkSnapshot(index: LogIndex, expected: StateView, usual: Ambient, skewed: Ambient): Promise<void> {
    const reference = await this.#replica("reference", usual);
    const body = await guarded("exception", "snapshot", () => snapshotOf(reference));
    const restore = async (name: "restored" | "lagging"): Promise<string[]> => {
      const replica = await this.#replica(name, usual);
      await guarded("snapshot", "restore", () =>
        skewed.run(() => replica.stateMachine.restore(index, chunksOf(body))),
      );
      return this.#compare({ result: "", view: expected }, { result: "", view: await this.#view(replica) });
    };
    await this.#replicas.get("restored")?.stateMachine.close();
    this.#replicas.delete("restored");
    const lost = await restore("restored");
    if (lost.length > 0) {
      throw new Finding("snapshot", INCOMPLETE_SNAPSHOT, [
        "original vs restored:",
        ...lost,
        LOCAL_FIELDS_HINT,
      ]);
    }
    const kept = await restore("lagging");
    if (kept.length > 0) {
      const summary = "restore keeps part of the previous state instead of replacing it";
      throw new Finding("snapshot", summary, ["original vs restored:", ...kept]);
    }
  }

  /** States are compared as the new release restores them, because it may add fields or hold the same data in another form. */
  async #checkUpgrade({ index, command }: Step, expected: Outcome, usual: () => Ambient): Promise<void> {
    if (this.parts.previous === undefined || index === 0n) return;
    const reference = await this.#replica("reference", usual());
    const previous = await this.#replica("previous", usual());
    if (!canFollow(previous.stateMachine, reference.stateMachine)) return;
    const commands = command === undefined ? [] : [copyOf(command)];
    const [result] = await guarded("upgrade", "the previous release", () =>
      usual().run(() => previous.stateMachine.apply(commands, index)),
    );
    if (command === undefined || isBlank(reference.stateMachine)) return;

    const copy = async (
      from: Replica<Subject>,
      name: "upgraded" | "downgraded",
    ): Promise<Replica<Subject>> => {
      const to = await this.#replica(name, usual());
      await guarded("upgrade", `restore, on a node that was just ${name},`, async () =>
        to.stateMachine.restore(index, chunksOf(await snapshotOf(from))),
      );
      return to;
    };
    const requireSame = async (old: Replica<Subject>, summary: string): Promise<void> => {
      const view = await this.#view(await copy(old, "upgraded"));
      const found = this.#compare({ result: resultText(result), view }, expected);
      if (found.length > 0)
        throw new Finding("upgrade", summary, ["previous vs new:", ...found, VERSION_HINT]);
    };
    await requireSame(previous, RELEASES_DIFFER);
    const downgraded = await copy(reference, "downgraded");
    await requireSame(downgraded, "the previous release loses part of the new release's snapshot");
    if (!dropsTables(previous.stateMachine, reference.stateMachine)) return;
    const before = viewOf({ state: previous.state() });
    const after = viewOf({ state: downgraded.state() });
    if (before !== after)
      throw new Finding("upgrade", RELEASES_DIFFER, [
        "previous vs new:",
        ...differences(before, after),
        VERSION_HINT,
      ]);
  }

  async #checkInvariant(before: StateView): Promise<void> {
    const { invariant } = this.parts;
    const reference = this.#replicas.get("reference");
    if (invariant === undefined || reference === undefined) return;
    let holds: unknown;
    try {
      holds = await unlessBuilding(() => invariant(reference.subject()));
    } catch (error) {
      throw new Finding("invariant", "the invariant is violated", messageOf(error).split("\n"), error);
    }
    if (holds === false) throw new Finding("invariant", "the invariant is violated", ["it returned false"]);
    const after = await this.#view(reference);
    if (after !== before) {
      throw new Finding("invariant", "the invariant must not change the state", differences(before, after));
    }
  }

  #checkNodes({ results, views }: Step, expected: Outcome): void {
    for (const [result, witness] of results) {
      const found = this.#compare(expected, { ...expected, result });
      if (found.length > 0) throw nodeFinding(witness, found);
    }
    const expectedDigest = digestOf(expected.view);
    for (const [digest, witness] of views) {
      if (digest === expectedDigest) continue;
      if (witness.viewNumber === undefined) throw nodeFinding(witness, [STATE_NOT_KEPT]);
      const found = differences(expected.view, this.parts.viewHistory.rebuild(witness.viewNumber));
      if (found.length > 0) throw nodeFinding(witness, found);
    }
  }

  #compare(expected: Outcome, actual: Outcome): string[] {
    const { describeResult } = this.parts.driver;
    return [
      ...(expected.result === actual.result
        ? []
        : [difference("result", describeResult(expected.result), describeResult(actual.result))]),
      ...(expected.view === actual.view ? [] : differences(expected.view, actual.view)),
    ];
  }

  #view(replica: Replica<Subject>): Promise<StateView> {
    return guarded("exception", "snapshot or compare", () => this.parts.inspect(replica));
  }
}

function requireNoFailedBackfill(machine: StateMachine): void {
  const backfills = machine instanceof TypedStateMachine ? machine.database?.catalog.backfills : undefined;
  for (const { name, failure } of backfills ?? []) {
    if (failure !== undefined)
      throw new Finding("exception", `backfill ${name} threw at row ${failure.row}: ${failure.error}`);
  }
}

function nodeFinding({ id, origin, reads }: Witness, found: readonly string[]): Finding {
  const details = [`replay vs node ${id}:`, ...found];
  if (reads.size === 0 && origin === "storage") {
    return new Finding(
      "recovery",
      `node ${id} differs from the others after a restart from its storage`,
      details,
    );
  }
  const causes =
    "Check whether apply depends on how commands are batched or on the node's id, whether other code changes the state" +
    (origin === "snapshot" ? ", and whether restore resets every field." : ".");
  const summary = `node ${id} differs from a replay of the same commands`;
  return new Finding("nondeterminism", summary, [...details, reads.size > 0 ? causeOf(reads) : causes]);
}

function causeOf(reads: ReadonlySet<string>): string {
  if (reads.size === 0) {
    return `Check for random ids, variables outside the state, and objects that replicas share. ${LOCAL_FIELDS_HINT}`;
  }
  return `The state machine called ${[...reads].join(" and ")}. Pass such values in the command, or use \`now\` in a typed handler.`;
}

async function guarded<T>(kind: FailureKind, source: string, call: () => T): Promise<Awaited<T>> {
  try {
    return await call();
  } catch (error) {
    throw new Finding(kind, `${source} threw: ${messageOf(error)}`, [], error);
  }
}

/** Two chunks, so that a `restore` that reads only the first one is noticed before a large snapshot reveals it. */
async function* chunksOf(body: Buffer): AsyncGenerator<Uint8Array> {
  const middle = Math.ceil(body.length / 2);
  for (const chunk of [body.subarray(0, middle), body.subarray(middle)]) {
    if (chunk.length > 0) yield Buffer.from(chunk);
  }
}
