// The clients of the key-value store: registers through three APIs, accounts, locks and watches.

import { createClient } from "@connectrpc/connect";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { ConnectDialer } from "../../../src/protocol/connect-dialer.js";
import { PlacementClient } from "../../../src/store/client/client.js";
import type { Random } from "../../../src/testing/time/random.js";
import type { FinalState } from "./checker.js";
import type { Cluster } from "./cluster.js";
import { holdLocks, LockBook } from "./lock-holders.js";
import { GrpcRegister, JsonRegister, type RegisterClient, SdkRegister } from "./register-client.js";
import {
  Keys,
  moveMoney,
  openAccounts,
  type WorkerContext,
  watchEverything,
  workOnRegisters,
} from "./workers.js";
import { CALL_DEADLINE_MS, stickyMember, type Workload } from "./workload.js";

export class StoreWorkload implements Workload {
  readonly #clients: PlacementClient[] = [];

  constructor(
    private readonly cluster: Cluster,
    private readonly random: Random,
  ) {}

  open(): Promise<void> {
    return openAccounts(this.#newClient());
  }

  work(contextFor: (name: string) => WorkerContext): Promise<void>[] {
    const [keys, lockBook] = [new Keys(), new LockBook()];
    return [
      ...[...this.#registers(), ...this.#registers()].map((client, at) =>
        workOnRegisters(`client-${at + 1}`, client, keys, contextFor(`client-${at}`)),
      ),
      ...[1, 2].map((number) => moveMoney(this.#newClient(), contextFor(`bank-${number}`))),
      ...[1, 2, 3].map((number) => {
        const name = `holder-${number}`;
        return holdLocks(name, this.#newClient(), lockBook, contextFor(name));
      }),
    ];
  }

  watch(name: string, context: WorkerContext): Promise<void> {
    return watchEverything(name, this.#newClient(), context);
  }

  async serve(address: string): Promise<void> {
    // An older connection may lead to the node that had this name before.
    const dialer = new ConnectDialer({});
    try {
      const store = createClient(KvService, dialer.dial(address));
      await store.set({ key: "end/whole" }, { timeoutMs: CALL_DEADLINE_MS });
      await store.get({ key: "end/whole" }, { timeoutMs: CALL_DEADLINE_MS });
    } finally {
      await dialer.close();
    }
  }

  async stateOf(address: string): Promise<FinalState> {
    const client = new PlacementClient({ endpoints: [address], deadlineMs: CALL_DEADLINE_MS });
    try {
      // One page holds all that a run writes. A further page could come from another endpoint.
      const { entries, revision } = await client.range(
        { prefix: "" },
        { consistency: "serializable", limit: 10_000 },
      );
      return {
        member: address,
        revision,
        entries: new Map(entries.map(({ key, value }) => [key, Buffer.from(value).toString("utf8")])),
      };
    } finally {
      await client.close();
    }
  }

  async close(): Promise<void> {
    await Promise.all(this.#clients.map((client) => client.close()));
  }

  #newClient(): PlacementClient {
    const client = this.cluster.client(CALL_DEADLINE_MS);
    this.#clients.push(client);
    return client;
  }

  #registers(): RegisterClient[] {
    const [forGrpc, forJson] = [
      stickyMember(this.cluster, this.random),
      stickyMember(this.cluster, this.random),
    ];
    return [
      new SdkRegister(this.#newClient()),
      new GrpcRegister(() => forGrpc().listenPort, CALL_DEADLINE_MS),
      new JsonRegister(() => forJson().httpPort, CALL_DEADLINE_MS),
    ];
  }
}
