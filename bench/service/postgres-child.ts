// A process of the placement center on PostgreSQL, with the package pg. It sends prepared statements to the primary, one for each operation
// where SQL allows that.

import { ownSettings, type ProcessSettings, serveCalls } from "../bench-process.js";
import { type LoadCalls, runLoad } from "./load.js";
import { type Broker, brokerOf, type Operation, partitionsOf } from "./model.js";
import type { PostgresLogin } from "./postgres-cluster.js";

/** Like the other kinds, it has no index on `leader`, so that `countLed` measures a scan. */
export const SCHEMA = `
  create table brokers (id integer primary key, address text not null, rack text not null, epoch integer not null);
  create table partitions (
    topic integer, number integer, leader integer not null, replicas integer[] not null, "inSync" integer[] not null,
    epoch integer not null, primary key (topic, number)
  );
  create table counters (name text primary key, last integer not null);
  insert into counters values ('id', 0)`;

/** A sequence would be faster than the counter, but its numbers have gaps after a crash or a failover. */
const STATEMENTS = {
  writeBroker: `insert into brokers values ($1, $2, $3, $4)
    on conflict (id) do update set address = excluded.address, rack = excluded.rack, epoch = excluded.epoch`,
  readBrokers: "select * from brokers order by id",
  addPartitions: "insert into partitions select * from json_populate_recordset(null::partitions, $1)",
  changePartition: "update partitions set epoch = epoch + 1 where topic = $1 and number = 0 returning epoch",
  nextId: "update counters set last = last + 1 where name = 'id' returning last",
  readBroker: "select * from brokers where id = $1",
  readTopic: 'select leader, replicas, "inSync", epoch from partitions where topic = $1 order by number',
  countLed: "select count(*) from partitions where leader = $1",
};

export interface PostgresSettings extends ProcessSettings {
  readonly login: PostgresLogin;
}

export async function runServiceOnPostgres(): Promise<void> {
  const { id, login } = ownSettings<PostgresSettings>();
  // The other processes of this bundle must not pay for loading it.
  const { Pool } = await import("pg");
  // The pool has its default size. It keeps its connections while the other clusters take their turns.
  const pool = new Pool({ ...login, ssl: false, idleTimeoutMillis: 0 });
  const run = async <Row extends object>(
    name: keyof typeof STATEMENTS,
    ...values: unknown[]
  ): Promise<Row[]> => (await pool.query<Row>({ name, text: STATEMENTS[name], values })).rows;

  const operations: Record<Operation, (argument: number) => Promise<unknown>> = {
    writeBroker(broker) {
      const { address, rack, epoch } = brokerOf(broker);
      return run("writeBroker", broker, address, rack, epoch);
    },
    async createTopic(topic) {
      const partitions = partitionsOf(topic, await run<Broker>("readBrokers"));
      await run(
        "addPartitions",
        JSON.stringify(partitions.map((row, number) => ({ topic, number, ...row }))),
      );
    },
    changePartition: (topic) => run("changePartition", topic),
    nextId: () => run("nextId"),
    readBroker: (broker) => run("readBroker", broker),
    readTopic: (topic) => run("readTopic", topic),
    countLed: (broker) => run("countLed", broker),
  };
  serveCalls<LoadCalls>({
    load: (load) => runLoad((operation, argument) => operations[operation](argument), id, load),
  });
}
