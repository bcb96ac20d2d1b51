// A search that sends calls with idempotency keys to an application's service on real nodes. Callers share keys, repeat their calls on
// any node, and meet handlers whose writes are refused, given up, repeated or never reached. SEEDS sets the number of seeds.

import { Code, ConnectError, createClient, type HandlerContext } from "@connectrpc/connect";
import { expect, onTestFinished, test, vi } from "vitest";
import { commandOptions, forwardToLeader, type RaftGroup } from "../../../src/index.js";
import { CallKeys } from "../../../src/protocol/keys/call-keys.js";
import { Random } from "../../../src/testing/time/random.js";
import { transportTo } from "../../support/calls.js";
import { ListMachine } from "../../support/list-machine.js";
import { leaderOf } from "../../support/nodes.js";
import { Topics } from "./own-service.js";
import { startForTenants, TENANTS, type Tenant } from "./tenant-cluster.js";

const SEEDS = Number(process.env["SEEDS"] ?? 2);
const KEYS_PER_SEED = 30;
const RUNS_PER_KEY = 3;
const METHODS = ["touch", "create"] as const;
/** What the handler passes as the fingerprint. Unless it is nothing, each run has other bytes. */
const FINGERPRINTS = ["nothing", "the item", "the request"] as const;
const MISHAPS = ["none", "none", "none", "refused", "given up", "repeated", "handler fails"] as const;

interface Call {
  readonly tenant: Tenant;
  readonly method: (typeof METHODS)[number];
  readonly key: string;
  readonly items: readonly string[];
  readonly fingerprint: (typeof FINGERPRINTS)[number];
}

/** One attempt of a call, with what happens to each of its writes. */
interface Run extends Call {
  readonly mishaps: readonly (typeof MISHAPS)[number][];
  /** The items whose writes have resolved. */
  readonly written: Set<string>;
}

class CheckedList extends ListMachine {
  constructor(private readonly checks: ReadonlyMap<string, () => void>) {
    super();
  }

  checkProposal(command: Uint8Array): void {
    this.checks.get(Buffer.from(command).toString())?.();
  }
}

class Service {
  readonly runs: Run[] = [];
  /** What the leader does when it gets each of these commands. */
  readonly checks = new Map<string, () => void>();
  readonly faults: string[] = [];
  /** The commands whose writes have resolved, without their random parts. */
  readonly acknowledged = new Set<string>();
  #commands = 0;

  async handle(replica: RaftGroup<CheckedList>, context: HandlerContext): Promise<object> {
    const run = this.runs[Number(context.requestHeader.get("x-run"))] ?? expect.fail();
    for (const [at, item] of run.items.entries()) {
      if (run.mishaps[at] === "handler fails")
        throw new ConnectError("the handler has failed", Code.Internal);
      const name = `${run.key} of ${run.tenant} for ${run.method}: ${item}`;
      const result = await this.#write(replica, context, run, at, name).catch(() => undefined);
      if (result === undefined) continue;
      run.written.add(item);
      this.acknowledged.add(name);
      if (nameOf(result) !== name) this.faults.push(`"${name}" got the result "${result}"`);
    }
    return {};
  }

  async #write(
    replica: RaftGroup<CheckedList>,
    context: HandlerContext,
    run: Run,
    at: number,
    name: string,
  ): Promise<string> {
    const fingerprint = { nothing: undefined, "the item": run.items[at], "the request": run.items.join() }[
      run.fingerprint
    ];
    this.#commands += 1;
    const command = `${name} #${fingerprint === undefined ? 0 : this.#commands}`;
    const mishap = run.mishaps[at] ?? "none";
    const caller = new AbortController();
    if (mishap === "refused") this.checks.set(command, () => expect.fail("the command is refused"));
    else if (mishap !== "none") this.checks.set(command, () => setImmediate(() => caller.abort()));
    const write = (changes: object) =>
      replica.write(command, { ...commandOptions(context), fingerprint, ...changes });
    const first = write({ signal: caller.signal }).finally(() => this.checks.delete(command));
    const { result } = await (mishap === "repeated" ? first.catch(() => write({})) : first);
    return result.toString();
  }
}

function nameOf(commandOrResult: string): string {
  return commandOrResult.slice(0, commandOrResult.indexOf(" #"));
}

/** Returns the calls that use one key: mostly one, and otherwise two with the same request. */
function callsOf(key: string, random: Random): Call[] {
  const request = {
    key,
    items: ["a", "b", "c"].slice(random.int(0, 2)),
    fingerprint: random.pick(FINGERPRINTS),
  };
  const call = (): Call => ({ ...request, tenant: random.pick(TENANTS), method: random.pick(METHODS) });
  return random.chance(0.4) ? [call(), call()] : [call()];
}

/** Returns what has gone wrong. */
async function search(seeds: number): Promise<string[]> {
  const service = new Service();
  const { faults, runs } = service;
  const { nodes, authorizationOf } = await startForTenants(3, {
    stateMachine: () => new CheckedList(service.checks),
    routes: (replica) => (router) => {
      const handle = (_: unknown, context: HandlerContext) => service.handle(replica, context);
      router.service(Topics, { ...forwardToLeader(replica, Topics, { create: handle }), touch: handle });
    },
  });
  const clients = nodes.map((node) => createClient(Topics, transportTo(node)));
  const send = async (call: Call, random: Random, isDisturbed: boolean): Promise<Run> => {
    const mishaps = isDisturbed ? call.items.map(() => random.pick(MISHAPS)) : [];
    const run: Run = { ...call, mishaps, written: new Set() };
    const headers = {
      authorization: authorizationOf(call.tenant),
      "idempotency-key": call.key,
      "x-run": `${runs.push(run) - 1}`,
    };
    await random
      .pick(clients)
      [call.method]({}, { headers })
      .catch(() => {});
    return run;
  };
  const useKey = async (key: string, random: Random): Promise<void> => {
    const calls = callsOf(key, random);
    for (let run = 0; run < RUNS_PER_KEY; run += 1) await send(random.pick(calls), random, true);
    const [call, other] = calls;
    if (call === undefined || other !== undefined || call.fingerprint === "the request") return;
    // A forwarded call that is not idempotent fails if the leader changes.
    for (let attempt = 0; attempt < RUNS_PER_KEY; attempt += 1)
      if ((await send(call, random, false)).written.size === call.items.length) return;
    faults.push(`the retries of ${key} fail without a reason`);
  };
  for (let seed = 1; seed <= seeds; seed += 1) {
    const random = new Random(seed);
    const keys = Array.from({ length: KEYS_PER_SEED }, (_, at) => `seed ${seed} key ${at}`);
    const leader = await leaderOf(nodes);
    const successor = random.pick(nodes).node.id;
    const used = keys.map((key) => useKey(key, random.fork(key)));
    const transfer = Promise.race(used).then(() => leader.node.transferLeadership(successor).catch(() => {}));
    await Promise.all([...used, transfer]);
  }
  const applied = await (await leaderOf(nodes)).read(({ list }) => list.map(nameOf));
  const repeated = applied.filter((name, at) => applied.indexOf(name) !== at);
  const missing = service.acknowledged.difference(new Set(applied));
  return [
    ...faults,
    ...repeated.map((name) => `"${name}" was applied twice`),
    ...missing.values().map((name) => `"${name}" has resolved, and was never applied`),
  ];
}

test("each write of a call is applied at most once, and resolves only with its own result", async () => {
  expect(await search(SEEDS)).toEqual([]);
});

test("the search finds two writes that share a fingerprint and swap their keys", async () => {
  const planted = vi.spyOn(CallKeys.prototype, "claim").mockReturnValue(true);
  onTestFinished(() => planted.mockRestore());
  const faults = await search(2);
  expect(faults).toContainEqual(expect.stringContaining("was applied twice"));
  expect(faults).toContainEqual(expect.stringContaining("got the result"));
});
