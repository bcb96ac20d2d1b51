// The clients of database-node.mjs: registers, transfers between accounts, and followers of the change feed. Some call one node
// once, and the others retry on any node with an idempotency key.

import type { Random } from "../../../src/testing/time/random.js";
import type { FinalState } from "./checker.js";
import type { Cluster } from "./cluster.js";
import type { Member } from "./member.js";
import type { Record, SeenChange, WatchRecord } from "./record.js";
import {
  conclusionFrom,
  JsonCallFailed,
  postJson,
  type RegisterClient,
  reasonFrom,
  recordFailure,
} from "./register-client.js";
import { ACCOUNTS, Keys, MONEY_PER_ACCOUNT, type WorkerContext, workOnRegisters } from "./workers.js";
import { CALL_DEADLINE_MS, stickyMember, type Workload } from "./workload.js";

/** The result of each call. */
interface Results {
  readonly write: { readonly revision?: number; readonly refused?: true };
  readonly book: { readonly revision: number };
  readonly read: { readonly value?: string; readonly modRevision: number };
  readonly balances: readonly number[];
  readonly state: { readonly revision: number; readonly entries: readonly [string, string][] };
  readonly changes: readonly {
    readonly index: number;
    readonly revision: number;
    readonly values: SeenChange[];
  }[];
}

type Reply<Result> =
  | { readonly result: Result }
  | { readonly reason: string; readonly outcome: string }
  | { readonly problem: string };

type Call = <Name extends keyof Results>(
  name: Name,
  input?: unknown,
  options?: object,
) => Promise<Results[Name]>;

const ATTEMPTS = 4;
const ATTEMPTS_TO_OPEN = 20;

export class DatabaseWorkload implements Workload {
  #keys = 0;

  constructor(
    private readonly cluster: Cluster,
    private readonly random: Random,
    private readonly record: Record,
  ) {}

  async open(): Promise<void> {
    const amounts = ACCOUNTS.map((key) => [key, MONEY_PER_ACCOUNT]);
    await this.#retrying(ATTEMPTS_TO_OPEN)("book", amounts);
  }

  work(contextFor: (name: string) => WorkerContext): Promise<void>[] {
    const keys = new Keys();
    const registers = [1, 2, 3].flatMap(() => {
      const member = stickyMember(this.cluster, this.random);
      return [
        registerOf("one node", this.#caller(member)),
        registerOf("with retries", this.#anyNode, this.#retrying(ATTEMPTS)),
      ];
    });
    return [
      ...registers.map((client, at) =>
        workOnRegisters(`client-${at + 1}`, client, keys, contextFor(`client-${at}`)),
      ),
      ...[1, 2].map((number) => this.#moveMoney(contextFor(`bank-${number}`))),
    ];
  }

  /** Each request resumes the feed on another node, which may have restarted or installed a snapshot. */
  async watch(name: string, { record, stop, pause }: WorkerContext): Promise<void> {
    const watch: WatchRecord = { name, byRevision: new Map(), upTo: 0n };
    record.watches.push(watch);
    for (let after = 0; !stop.aborted; await pause(100)) {
      try {
        for (const { index, revision, values } of await this.#anyNode("changes", after)) {
          if (revision <= watch.upTo)
            record.problem(`${name} received revision ${revision} after ${watch.upTo}`);
          watch.upTo = BigInt(revision);
          watch.byRevision.set(watch.upTo, values);
          after = index;
        }
      } catch (error) {
        recordFailure(record, "watch", error);
      }
    }
  }

  async serve(address: string): Promise<void> {
    const call = this.#at(address);
    await call("write", { key: "end/whole", value: "" });
    await call("read", "end/whole");
  }

  async stateOf(address: string): Promise<FinalState> {
    const { revision, entries } = await this.#at(address)("state", undefined, {
      consistency: "serializable",
    });
    return { member: address, revision: BigInt(revision), entries: new Map(entries) };
  }

  async close(): Promise<void> {}

  /** The balances are read through an index. */
  async #moveMoney({ record, random, stop, pause }: WorkerContext): Promise<void> {
    for (; !stop.aborted; await pause(random.between(5, 60))) {
      try {
        const balances = await this.#anyNode("balances");
        const total = balances.reduce((sum, balance) => sum + balance, 0);
        record.count("accounts read");
        if (total !== ACCOUNTS.length * MONEY_PER_ACCOUNT || balances.length !== ACCOUNTS.length)
          record.problem(`the accounts hold ${balances.join(" + ")} = ${total}`);
        const [[from, to], amount] = [random.shuffled(ACCOUNTS), random.int(1, 20)];
        await this.#anyNode("book", [
          [from, -amount],
          [to, amount],
        ]);
        record.count("transfers");
      } catch (error) {
        recordFailure(record, "accounts", error);
      }
    }
  }

  readonly #anyNode = this.#caller(() => this.random.pick(this.cluster.all));

  #at(address: string): Call {
    const member = this.cluster.all.find((each) => each.address === address);
    if (member === undefined) throw new Error(`no node has the address ${address}`);
    return this.#caller(() => member);
  }

  #caller(member: () => Member): Call {
    return async <Name extends keyof Results>(name: Name, input?: unknown, options?: object) => {
      const url = `http://127.0.0.1:${member().httpPort}/${name}`;
      const body = { input, options: { ...options, deadlineMs: CALL_DEADLINE_MS } };
      const reply = (await postJson(url, body, CALL_DEADLINE_MS)).reply as Reply<Results[Name]>;
      if ("result" in reply) return reply.result;
      if ("reason" in reply)
        throw new JsonCallFailed(reply.reason, reply.outcome === "notApplied" ? "notApplied" : "unknown");
      this.record.problem(`${url} has failed: ${reply.problem}`);
      throw new JsonCallFailed("unexpected", "unknown");
    };
  }

  #retrying(attempts: number): Call {
    return async (name, input) => {
      this.#keys += 1;
      const options = { idempotencyKey: `key-${this.#keys}` };
      let isUnknown = false;
      for (let attempt = 1; ; attempt += 1) {
        try {
          return await this.#anyNode(name, input, options);
        } catch (error) {
          isUnknown ||= conclusionFrom(error) === "unknown";
          if (attempt === attempts)
            throw new JsonCallFailed(reasonFrom(error), isUnknown ? "unknown" : "notApplied");
        }
      }
    };
  }
}

function registerOf(kind: string, query: Call, command = query): RegisterClient {
  return {
    kind,
    async read(key, lease) {
      const { value, modRevision } = await query("read", key, {
        consistency: lease ? "leaderLease" : "linearizable",
      });
      return { value, modRevision: BigInt(modRevision) };
    },
    async write(key, value, modRevision) {
      const ifModRevision = modRevision === undefined ? undefined : Number(modRevision);
      const { refused = false, revision = 0 } = await command("write", { key, value, ifModRevision });
      return { refused, revision: BigInt(revision), modRevision: BigInt(value === undefined ? 0 : revision) };
    },
  };
}
