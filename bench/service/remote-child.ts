// The placement center as a client of a database that runs in other processes, and those processes.

import { z } from "zod";
import { connectDatabase } from "../../src/client.js";
import { embedRaftNode } from "../../src/index.js";
import { ownSettings, type ProcessSettings, serveCalls } from "../bench-process.js";
import { type LoadCalls, runLoad } from "./load.js";
import { DATABASES } from "./machines.js";
import { type NodeSettings, PATIENT } from "./processes.js";

export interface RemoteSettings extends ProcessSettings {
  readonly endpoints: readonly string[];
}

export async function runServiceDatabase(): Promise<void> {
  const query = { input: z.number() };
  await embedRaftNode({
    ...ownSettings<NodeSettings>().node,
    machine: DATABASES.first,
    expose: {
      commands: ["writeBroker", "createTopic", "changePartition", "nextId"],
      queries: { readBroker: query, readTopic: query, countLed: query },
    },
  });
  serveCalls({});
}

export async function runServiceAsClient(): Promise<void> {
  const { id, endpoints } = ownSettings<RemoteSettings>();
  const { commands, queries } = connectDatabase<typeof DATABASES.first>({ endpoints, ...PATIENT });
  const { writeBroker, createTopic, changePartition, nextId } = commands;
  const { readBroker, readTopic, countLed } = queries;
  const operations = { writeBroker, createTopic, changePartition, nextId, readBroker, readTopic, countLed };
  serveCalls<LoadCalls>({
    load: (load) => runLoad((operation, argument) => operations[operation](argument), id, load),
  });
}
