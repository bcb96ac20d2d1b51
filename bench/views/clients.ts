// The same client on a database and on etcd. Each one has its own connections, as if it were a process.

import type { IKeyValue } from "etcd3";
import { connectDatabase } from "../../src/client.js";
import type { ProcessSettings } from "../bench-process.js";
import { PATIENT } from "../service/processes.js";
import { keyOf, type Move, type machine, type Partition, rowOf } from "./node.js";

export type Kind = "database" | "etcd";

export interface Sizes {
  readonly partitions: number;
  readonly brokers: number;
  /** The number of clients that follow the partitions of each broker. */
  readonly readers: number;
}

export interface ClientSettings extends ProcessSettings, Sizes {
  readonly kind: Kind;
  readonly endpoints: readonly string[];
}

export interface Client {
  move(moves: Move[]): Promise<unknown>;
  putOffset(key: number, offset: number): Promise<unknown>;
  /** Resolves when `onRow` has had all rows of the broker, and goes on with their changes. A later error ends the process. */
  follow(broker: number, onRow: (key: string, row: Partition | undefined) => void): Promise<void>;
  close(): Promise<void>;
}

export function nowMicros(): number {
  return Number(process.hrtime.bigint() / 1_000n);
}

/** Returns a function that creates clients. Consecutive numbers prefer different nodes. */
export async function connector({ kind, endpoints }: ClientSettings): Promise<(number: number) => Client> {
  const connect = kind === "etcd" ? await etcdConnector() : databaseClient;
  return (number) => {
    const first = number % endpoints.length;
    return connect([...endpoints.slice(first), ...endpoints.slice(0, first)]);
  };
}

function databaseClient(endpoints: string[]): Client {
  const db = connectDatabase<typeof machine>({ endpoints, clusterId: "service", ...PATIENT });
  const closing = new AbortController();
  return {
    move: (moves) => db.commands.move(moves),
    putOffset: (key, offset) => db.commands.putOffset([key, offset]),
    async follow(broker, onRow) {
      const view = await db.views.ofBroker(broker, { signal: closing.signal });
      const loop = async (onStep: () => void): Promise<void> => {
        for await (const { rows } of view) {
          for (const { key, value } of rows) onRow(key.join(), value);
          onStep();
        }
      };
      await new Promise<void>((resolve) => void loop(resolve));
    },
    async close() {
      closing.abort();
      await db.close();
    },
  };
}

/** Without an index, the broker is a part of the key, so a move is a deletion and a put. */
async function etcdConnector(): Promise<(endpoints: string[]) => Client> {
  // The other processes of this bundle must not pay for loading gRPC.
  const { Etcd3 } = await import("etcd3");
  const prefixOf = (broker: number): string => `b/${broker}/`;
  return (endpoints) => {
    // With such a target, gRPC stays on the first node that it can reach.
    const hosts = `ipv4:${endpoints.join()}`;
    const etcd = new Etcd3({ hosts, grpcOptions: { "grpc.use_local_subchannel_pool": 1 } });
    let watcher: { cancel(): Promise<void> } | undefined;
    return {
      move(moves) {
        const operations = moves.flatMap(([partition, from, to, stamp]) => {
          const key = keyOf(partition).join();
          const put = etcd.put(prefixOf(to) + key).value(JSON.stringify(rowOf(to, stamp)));
          return from === to ? [put] : [etcd.delete().key(prefixOf(from) + key), put];
        });
        return etcd
          .if("absent", "Create", "==", 0)
          .then(...operations)
          .commit();
      },
      putOffset: (key, offset) => etcd.put(`o/${key}`).value(offset).exec(),
      async follow(broker, onRow) {
        const prefix = prefixOf(broker);
        const keyIn = ({ key }: IKeyValue): string => key.toString("utf8", prefix.length);
        const onPut = (pair: IKeyValue): void => onRow(keyIn(pair), JSON.parse(pair.value.toString()));
        const { kvs, header } = await etcd.getAll().prefix(prefix).exec();
        kvs.forEach(onPut);
        const revision = String(Number(header.revision) + 1);
        const created = await etcd.watch().prefix(prefix).startRevision(revision).create();
        watcher = created.on("put", onPut).on("delete", (pair) => onRow(keyIn(pair), undefined));
      },
      async close() {
        await watcher?.cancel();
        etcd.close();
      },
    };
  };
}
