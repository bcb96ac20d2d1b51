// Gives some typed commands an idempotency key, and sends them again much later: to other nodes, after faults, and to other releases.

import { copyValue } from "../../database/protocol/values/plain-data.js";
import { CommandRejected } from "../../protocol/command-rejected.js";
import type { CommandOptions } from "../../protocol/keys/command-options.js";
import { plainOptions } from "../../raft/core/plain-options.js";
import { maxOf } from "../../raft/core/types.js";
import { RaftNodeError } from "../../raft/runtime/errors.js";
import type { TestReplica } from "../cluster/test-replica.js";
import type { SendCommand, World } from "../cluster/world.js";
import type { Random } from "../time/random.js";
import { Finding } from "./failure.js";
import { differences, type StateView, viewOf } from "./state-view.js";

export const KEYED_SHARE = 0.3;
/** Far fewer than the results that a group keeps. */
export const MAX_CALLS = 100;
export const MAX_AGE_MS = 12 * 3_600_000;

interface SentCommand {
  readonly name: string;
  readonly input: unknown;
  readonly idempotencyKey: string;
  readonly outcome: StateView;
  /** No node had committed more when the call ended. */
  readonly commit: bigint;
  readonly startedMs: number;
}

export class Retries {
  readonly #calls: SentCommand[] = [];
  #keys = 0;

  constructor(
    private readonly world: World,
    private readonly random: Random,
  ) {
    world.aroundCommand = (name, input, options, send) => this.#send(name, input, options, send);
  }

  /** Repeats one of the earlier calls. @throws Finding, or an error that a fault has caused */
  async retryOn(node: TestReplica): Promise<void> {
    const { machine } = node;
    const calls = this.#calls.filter(
      ({ name, startedMs }) => machine.machine.commands.has(name) && this.world.now - startedMs < MAX_AGE_MS,
    );
    if (calls.length === 0) return;
    const { name, input, idempotencyKey, outcome, commit } = this.random.pick(calls);
    const problem = `a retry of command ${name} with its idempotency key on node ${node.id}`;
    const found = await outcomeOf(node.commands[name]?.(input, { idempotencyKey })).catch(
      (error: unknown) => {
        if (
          !(error instanceof RaftNodeError) ||
          error.outcome !== "notApplied" ||
          node.raft.failure !== undefined
        )
          throw error;
        throw new Finding(
          "cluster",
          `${problem} reports that the key was not applied`,
          [error.message],
          error,
        );
      },
    );
    if (found !== outcome)
      throw new Finding("cluster", `${problem} has another outcome`, differences(outcome, found));
    const first = await node.read(({ ledger }) => ledger.findKey(idempotencyKey));
    if (first === undefined || first.index > commit)
      throw new Finding("cluster", `${problem} was applied again`);
  }

  #send(
    name: string,
    input: unknown,
    options: CommandOptions | undefined,
    send: SendCommand,
  ): Promise<unknown> {
    const isChosen =
      options?.idempotencyKey === undefined && this.#keys < MAX_CALLS && this.random.chance(KEYED_SHARE);
    const copy = isChosen ? copyOf(input) : undefined;
    if (copy === undefined) return send(input, options);
    const { world } = this;
    this.#keys += 1;
    const call = { name, ...copy, idempotencyKey: `simulated retry ${this.#keys}`, startedMs: world.now };
    const response = send(input, { ...plainOptions(options), idempotencyKey: call.idempotencyKey });
    const remember = (outcome: StateView): void => {
      const commit = [...world.running.values()].reduce((highest, node) => maxOf(highest, node.commit), 0n);
      this.#calls.push({ ...call, outcome, commit });
    };
    outcomeOf(response).then(remember, () => {});
    return response;
  }
}

/** The workload may change its input later. Returns undefined if that is not plain data. */
function copyOf(input: unknown): { readonly input: unknown } | undefined {
  try {
    return { input: copyValue(input) };
  } catch {
    return undefined;
  }
}

async function outcomeOf(response: Promise<unknown> | undefined): Promise<StateView> {
  try {
    return viewOf({ result: await response });
  } catch (error) {
    if (!(error instanceof CommandRejected)) throw error;
    return viewOf({ rejection: { code: error.code, message: error.message, details: error.details } });
  }
}
