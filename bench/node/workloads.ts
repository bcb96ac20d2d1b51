// The state machines that a benchmark node can run, each with its write path.

import { z } from "zod";
import { defineDurableMachine, defineMachine, table } from "../../src/database/index.js";
import { MemoryStateMachine } from "../../src/raft/runtime/memory-state-machine.js";
import type { StateMachine } from "../../src/raft/runtime/ports/state-machine.js";
import type { EmbedContext } from "../../src/server/embedded-node.js";
import type { EmbedOptions } from "../../src/start/embed-options.js";
import { embedRaftNode } from "../../src/start/embed-raft-node.js";
import { startServedNode } from "../calls/service.js";
import type { LoadSettings, NodeSettings } from "./calls.js";
import { serveBenchNode } from "./child.js";
import type { Writer } from "./load.js";
import { BenchMachine } from "./machine.js";

export interface Workload extends Pick<EmbedContext<StateMachine>, "node" | "metrics"> {
  readonly writer: Writer;
  readonly writersByKeys?: Readonly<Record<NonNullable<LoadSettings["keys"]>, Writer>>;
  readonly writersByMethod?: Readonly<Record<NonNullable<LoadSettings["method"]>, Writer>>;
  /** Runs one reader until the signal fires, and resolves with the number of changes that it has seen. */
  readonly follow?: (signal: AbortSignal) => Promise<number>;
}

export type NodeOptions = Pick<
  EmbedOptions<StateMachine>,
  "id" | "clusterId" | "dataDir" | "listen" | "members"
>;

const KEYS_IN_MEMORY = 1_000;
/** With its key and the JSON around it, an input has about 256 bytes. */
const VALUE = "v".repeat(220);
const Entry = z.object({ key: z.string(), value: z.string() });

const typed = defineMachine({
  initial: () => ({ values: new Map<string, string>() }),
  commands: { put: { input: Entry, apply: ({ values }, { key, value }) => values.set(key, value).size } },
});

const durable = defineDurableMachine({
  tables: { values: table<string, string>() },
  commands: { put: { input: Entry, apply: ({ values }, { key, value }) => values.put(key, value) } },
});

/** The same state as `typed`, written by hand: without validation, rollback, deduplication or a change feed. */
class JsonState {
  readonly isWatched = false;
  values = new Map<string, string>();

  apply(command: Buffer): string {
    const { key, value } = JSON.parse(command.toString());
    return String(this.values.set(key, value).size);
  }

  snapshot(): string {
    return JSON.stringify([...this.values]);
  }

  restore(snapshot: Buffer): void {
    this.values = new Map(JSON.parse(snapshot.toString()));
  }
}

export function runBenchNode(): Promise<void> {
  return serveBenchNode(startWorkload);
}

async function startWorkload(options: NodeOptions, settings: NodeSettings): Promise<Workload> {
  let written = 0;
  const nextEntry = (keys = KEYS_IN_MEMORY): z.infer<typeof Entry> => {
    written += 1;
    return { key: `key-${String(written % keys).padStart(9, "0")}`, value: VALUE };
  };
  switch (settings.workload) {
    case "propose":
    case "raw": {
      const stateMachine = (): BenchMachine => new BenchMachine(settings.stateBytes, settings.durableState);
      const replica = await embedRaftNode({ ...options, stateMachine });
      return { ...replica, writer: settings.workload === "raw" ? { propose: replica.write } : replica.node };
    }
    case "served":
      return startServedNode(options);
    case "json": {
      const replica = await embedRaftNode({
        ...options,
        stateMachine: () => new MemoryStateMachine(new JsonState()),
      });
      return { ...replica, writer: { propose: () => replica.write(JSON.stringify(nextEntry())) } };
    }
    case "typed": {
      const replica = await embedRaftNode({ ...options, machine: typed });
      return { ...replica, writer: { propose: () => replica.commands.put(nextEntry()) } };
    }
    case "durable": {
      const replica = await embedRaftNode({ ...options, machine: durable });
      return {
        ...replica,
        writer: { propose: () => replica.commands.put(nextEntry(Number.POSITIVE_INFINITY)) },
      };
    }
  }
}
