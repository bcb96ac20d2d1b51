// A process of the placement center as one would build it without this library: on etcd, with the package etcd3.

import { ownSettings, type ProcessSettings, serveCalls } from "../bench-process.js";
import { type LoadCalls, runLoad } from "./load.js";
import { type Broker, brokerOf, type Operation, type Partition, partitionsOf } from "./model.js";

/** The port in the settings is that of its node of etcd. */
export async function runServiceOnEtcd(): Promise<void> {
  const { id, port } = ownSettings<ProcessSettings>();
  // The other processes of this bundle must not pay for loading gRPC.
  const { Etcd3 } = await import("etcd3");
  const etcd = new Etcd3({
    hosts: `127.0.0.1:${port}`,
    grpcOptions: { "grpc.max_receive_message_length": -1 },
  });
  const put = (key: string, value: unknown) => etcd.put(key).value(JSON.stringify(value));
  const readAll = async <T>(prefix: string): Promise<T[]> =>
    Object.values(await etcd.getAll().prefix(prefix).json()) as T[];

  /** Each attempt is one transaction, which returns the current value if it fails. */
  async function change<T>(key: string, edit: (value: T) => T): Promise<void> {
    let [found] = (await etcd.get(key).exec()).kvs;
    for (;;) {
      const { succeeded, responses } = await etcd
        .if(key, "Mod", "==", found?.mod_revision ?? 0)
        .then(put(key, edit(found && JSON.parse(found.value.toString()))))
        .else(etcd.get(key))
        .commit();
      if (succeeded) return;
      found = responses[0]?.response_range.kvs[0];
    }
  }

  const operations: Record<Operation, (argument: number) => Promise<unknown>> = {
    writeBroker: (broker) => put(`b/${broker}`, brokerOf(broker)).exec(),
    async createTopic(topic) {
      const puts = partitionsOf(topic, await readAll<Broker>("b/")).map((row, at) =>
        put(`p/${topic}/${at}`, row),
      );
      await etcd
        .if(`p/${topic}/0`, "Create", "==", 0)
        .then(...puts)
        .commit();
    },
    changePartition: (topic) =>
      change<Partition>(`p/${topic}/0`, (row) => ({ ...row, epoch: row.epoch + 1 })),
    nextId: () => change<number | undefined>("id", (last = 0) => last + 1),
    readBroker: (broker) => etcd.get(`b/${broker}`).json(),
    readTopic: (topic) => readAll(`p/${topic}/`),
    countLed: async (broker) =>
      (await readAll<Partition>("p/")).filter(({ leader }) => leader === broker).length,
  };
  serveCalls<LoadCalls>({
    load: (load) => runLoad((operation, argument) => operations[operation](argument), id, load),
  });
}
