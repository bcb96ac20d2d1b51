// The clients of a simulated database. They send bursts of calls, so that handlers run on writes in flight.

import { CommandFailed } from "../../../../src/database/index.js";
import { CommandRejected } from "../../../../src/protocol/command-rejected.js";
import { maxOf, type Term } from "../../../../src/raft/core/types.js";
import { RaftNodeError } from "../../../../src/raft/runtime/errors.js";
import type { TestReplica } from "../../../../src/testing/cluster/test-replica.js";
import type { World } from "../../../../src/testing/cluster/world.js";
import type { Random } from "../../../../src/testing/time/random.js";
import { delay } from "../../../../src/util/delay.js";
import { messageOf } from "../../../../src/util/thrown.js";
import { type Ending, type History, type Operation, type Scan, Violated } from "./history.js";
import { ignoreOutage } from "./outages.js";
import { LASTING_COMMAND } from "./releases.js";

const MAX_BURST = 6;
const MAX_STAGGER_MS = 30;
/** The share of handlers that cancel a call, by term. In a term without any, no entry may be stale. */
const CANCEL_SHARES = [0, 0.2, 0.05];
const PATIENT_MS = 30_000;

export class Callers {
  /** Without faults, every call must end with the outcome of a handler, unless it is cancelled, invalid or finds the queue full. */
  isCalm = false;
  /** Whether one burst can fill the leader's queue. */
  hasShortQueue = false;
  /** By operation. */
  readonly #controllers = new Map<number, AbortController>();

  constructor(
    private readonly world: World,
    private readonly history: History,
    private readonly random: Random,
  ) {}

  /** A call that is cancelled between its evaluation and the append leaves the leader with a wrong idea of its log. */
  readonly mayCancel = (term: Term, operation: number): boolean => {
    const share = this.isCalm ? 0.2 : (CANCEL_SHARES[Number(term) % CANCEL_SHARES.length] ?? 0);
    if (!this.random.chance(share)) return false;
    // Its own call, or one that was evaluated just before.
    this.#controllers.get(operation - this.random.pick([0, 0, 1, 2]))?.abort();
    return true;
  };

  /** @throws Violated */
  async sendBurst(nodes: readonly TestReplica[]): Promise<void> {
    const { random, history } = this;
    const leader = nodes.find(({ raft }) => raft.isLeader);
    const pickNode = (): TestReplica =>
      leader !== undefined && random.chance(0.4) ? leader : random.pick(nodes);
    const calls = Array.from({ length: random.int(1, MAX_BURST + 1) }, () => {
      const operation: Operation = {
        id: history.operations.length,
        after: history.acknowledged,
        endings: [],
      };
      history.operations.push(operation);
      const node = pickNode();
      if (random.chance(0.3))
        return [node, pickNode()].map((each) =>
          this.#call(each, LASTING_COMMAND, operation, `key ${operation.id}`),
        );
      const mayBeUnknown = !this.isCalm && random.chance(0.05);
      const name = mayBeUnknown ? random.pick(Object.keys(node.commands)) : LASTING_COMMAND;
      return this.#call(node, name, operation, undefined);
    });
    await Promise.all([...calls.flat(), this.#scan(pickNode())]);
  }

  async #call(
    node: TestReplica,
    name: string,
    operation: Operation,
    idempotencyKey: string | undefined,
  ): Promise<void> {
    const { random, history, isCalm } = this;
    // Later calls then meet the entries of earlier ones in flight.
    if (random.chance(0.4)) await this.world.run(delay(this.world.clock, random.skewed(0, MAX_STAGGER_MS)));
    const controller = new AbortController();
    this.#controllers.set(operation.id, controller);
    const deadlineMs = isCalm ? PATIENT_MS : Math.ceil(random.chance(0.2) ? random.skewed(1, 100) : 2_500);
    // A test cluster refuses the calls on a crashed node itself, without regard to their keys.
    const hasCrashed = node.raft.status().state !== "running";
    const wasApplied = !hasCrashed && operation.endings.some(({ kind }) => kind === "result");
    let ending: Ending;
    let detail = "";
    try {
      const options = { deadlineMs, idempotencyKey, signal: controller.signal };
      ending = { kind: "result", run: Number(await node.commands[name]?.(operation.id, options)) };
    } catch (error) {
      ending = endingOf(error);
      detail = messageOf(error);
      const problem = `operation ${operation.id} failed: ${detail}`;
      if (isCalm && !controller.signal.aborted && this.#needsFault(error))
        throw new Violated("calls end without faults", problem);
      if (wasApplied && ending.kind === "notApplied")
        throw new Violated("notApplied covers earlier calls with the key", problem);
    }
    operation.endings.push(ending);
    if ("run" in ending)
      history.acknowledged = maxOf(history.acknowledged, history.runs[ending.run]?.index ?? 0n);
    this.world.note(
      `node ${node.id}`,
      `operation ${operation.id}: ${Object.values(ending).join(" ")} ${detail}`,
    );
  }

  #needsFault(error: unknown): boolean {
    if (!(error instanceof RaftNodeError)) return false;
    // The issues of a schema are the cause of its refusal.
    if (error.code === "invalidArgument") return error.cause === undefined;
    return error.code !== "inboxFull" || !this.hasShortQueue;
  }

  async #scan(node: TestReplica): Promise<void> {
    const after = this.history.acknowledged;
    try {
      this.history.scans.push({ ...(await scanOf(node)), after });
    } catch (error) {
      if (this.isCalm) throw new Violated("calls end without faults", `a query failed: ${messageOf(error)}`);
      ignoreOutage(error);
    }
  }
}

export function scanOf(node: TestReplica): Promise<Scan> {
  return Object(node.queries).scan();
}

function endingOf(error: unknown): Ending {
  if (error instanceof CommandRejected) return { kind: "rejection", run: Number(error.details) };
  if (error instanceof CommandFailed) return { kind: "failure" };
  if (!(error instanceof RaftNodeError)) throw error;
  return { kind: error.outcome === "notApplied" ? "notApplied" : "unknown" };
}
