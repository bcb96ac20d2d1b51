// One node of the store benchmark. It measures the turns of its own event loop.

import { existsSync, openSync, readSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { create } from "@bufbuild/protobuf";
import { TxnRequestSchema } from "../../src/gen/etcd/rpc_pb.js";
import { encodeEtcdTxn } from "../../src/store/kv/commands/kv-command.js";
import { NEWEST_COMMAND_FORMAT } from "../../src/store/kv/kv-formats.js";
import { startPlacementCenter } from "../../src/store/server.js";
import { ownSettings, type ProcessSettings, serveCalls } from "../bench-process.js";
import { memoryOf } from "../process-usage.js";

export interface StoreSettings extends ProcessSettings {
  readonly httpPort: number;
  readonly dataDir: string;
  readonly members: readonly { readonly id: number; readonly address: string }[];
}

/** The longest turn of the event loop. On a busy machine, only its CPU time is meaningful. */
export interface Turn {
  readonly wallMs: number;
  readonly cpuMs: number;
}

/** Writes the numbered keys from `from` up to `to`. The numbers wrap around at `keys`. */
export interface Writes {
  readonly from: number;
  readonly to: number;
  readonly keys: number;
  readonly perRevision: number;
  readonly lease: number;
}

export type StoreCalls = {
  /** Waits until the cluster is formed. Returns whether this node leads. */
  isLeader: { args: object; response: boolean };
  write: { args: Writes; response: undefined };
  /** Waits until this node has applied, cleaned and flushed everything. Returns what happened since the last call. */
  settle: { args: object; response: Turn & { readonly term: number; readonly wasImpaired: boolean } };
  memory: { args: object; response: Readonly<Record<"heap" | "anonymous" | "history", number>> };
};

const VALUE_BYTES = 256;
const PUTS_IN_FLIGHT = 1_024;
const LONG = { deadlineMs: 600_000 };
const POLL_MS = 250;
const THREAD_STATISTICS = "/proc/thread-self/schedstat";

export function keyAt(number: number): Buffer {
  return Buffer.from(`key/${String(number).padStart(12, "0")}`);
}

export async function runStoreNode(): Promise<void> {
  const { id, port, httpPort, dataDir, members } = ownSettings<StoreSettings>();
  const { node, store } = await startPlacementCenter({
    id,
    dataDir,
    members,
    clusterId: "bench",
    listen: `127.0.0.1:${port}`,
    http: `127.0.0.1:${httpPort}`,
    limits: { historyRevisions: 1e12, historyBytes: 1e12 },
  });
  let wasImpaired = false;
  const takeLongestTurn = watchTurns(() => {
    wasImpaired ||= node.impairment !== undefined;
  });
  serveCalls<StoreCalls>({
    isLeader: async () => {
      while (store.commandFormats.allowed < NEWEST_COMMAND_FORMAT) await sleep(POLL_MS);
      await node.readIndex(LONG);
      return node.isLeader;
    },
    write: async (writes) => {
      const commands = commandsOf(writes);
      const propose = async (): Promise<void> => {
        for (const command of commands) await node.propose(command, LONG);
      };
      await Promise.all(Array.from({ length: PUTS_IN_FLIGHT / writes.perRevision }, propose));
    },
    settle: async () => {
      await node.readIndex(LONG);
      for (let bytes = -1; bytes !== store.history.bytes; await sleep(POLL_MS)) {
        bytes = store.history.bytes;
        await store.flush();
      }
      const result = { ...takeLongestTurn(), term: Number(node.term), wasImpaired };
      wasImpaired = false;
      return result;
    },
    memory: async () => {
      globalThis.gc?.();
      await sleep(POLL_MS);
      const { heapUsed, external } = process.memoryUsage();
      const { anonymousBytes } = memoryOf(process.pid);
      return { heap: heapUsed + external, anonymous: anonymousBytes, history: store.history.bytes };
    },
  });
}

export function* commandsOf({ from, to, keys, perRevision, lease }: Writes): Generator<Uint8Array> {
  for (let first = from; first < to; first += perRevision) {
    const success = Array.from({ length: Math.min(perRevision, to - first) }, (_, at) => {
      const value = Buffer.alloc(VALUE_BYTES);
      // Scrambles the values, so that their order differs from that of the keys.
      value.writeInt32BE(Math.imul(first + at, 0x9e3779b1));
      const put = { key: keyAt((first + at) % keys), value, lease: BigInt(lease) };
      return { request: { case: "requestPut", value: put } } as const;
    });
    yield encodeEtcdTxn(create(TxnRequestSchema, { success }));
  }
}

/**
 * Measures the gaps between timer ticks, which would delay a heartbeat too. The returned function returns and resets the longest
 * gap.
 */
export function watchTurns(onTurn: () => void): () => Turn {
  const file = existsSync(THREAD_STATISTICS) ? openSync(THREAD_STATISTICS, "r") : undefined;
  const text = Buffer.alloc(64);
  const now = (): Turn => {
    const length = file === undefined ? 0 : readSync(file, text, 0, text.length, 0);
    return {
      wallMs: performance.now(),
      cpuMs: Number.parseInt(text.toString("latin1", 0, length), 10) / 1e6,
    };
  };
  let last = now();
  let longest = { wallMs: 0, cpuMs: 0 };
  setInterval(() => {
    const next = now();
    longest.wallMs = Math.max(longest.wallMs, next.wallMs - last.wallMs);
    longest.cpuMs = Math.max(longest.cpuMs, next.cpuMs - last.cpuMs);
    last = next;
    onTurn();
  }, 2).unref();
  return () => {
    const taken = longest;
    longest = { wallMs: 0, cpuMs: 0 };
    return taken;
  };
}
