// The IPC calls between the benchmark and a process that hosts many groups.

import type { ProcessSettings } from "../bench-process.js";
import type { Latencies, Memory } from "../node/calls.js";

export interface HostSettings extends ProcessSettings {
  readonly dataDir: string;
  readonly members: readonly { readonly id: number; readonly address: string }[];
}

export interface HostCounts {
  readonly cpuSeconds: number;
  readonly descriptors: number;
  readonly led: number;
  readonly asleep: number;
  readonly fsyncs: number;
  readonly rpcs: number;
}

export interface HostMemory extends Memory {
  /** The size of the live objects on V8's heap. Unlike resident memory, it does not depend on how far the heap once grew. */
  readonly heapBytes: number;
}

export interface WriteOutcomes {
  readonly sent: number;
  readonly failed: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
}

export type TypedHostCalls = {
  createGroups: { args: { readonly count: number }; response: unknown };
  writeToEach: { args: { readonly count: number }; response: unknown };
  /** Sends `rate` writes a second to random groups from 1 to `groups`, until `stopWriting`. */
  write: { args: { readonly rate: number; readonly groups: number }; response: WriteOutcomes };
  stopWriting: { args: object; response: unknown };
  /** `terms` counts those that elections have begun. */
  counts: {
    args: object;
    response: Readonly<Record<"cpuSeconds" | "led" | "withoutLeader" | "terms", number>>;
  };
  close: { args: object; response: unknown };
};

export type HostCalls = {
  /** Creates groups 1 to `count`; resolves with how long that took, in milliseconds. */
  createGroups: { args: { readonly count: number }; response: number };
  /** Resolves when every local group has a leader other than `lost`. Returns the time in milliseconds since the epoch. */
  allLed: { args: { readonly lost: number }; response: number };
  counts: { args: object; response: HostCounts };
  /** Memory use after a full garbage collection. */
  memory: { args: object; response: HostMemory };
  /** Runs one round of leader balancing. Returns the number of groups that this process led but another should lead. */
  balance: { args: object; response: number };
  /** Counts the groups from 1 to `groups` that this process leads. */
  ledOf: { args: { readonly groups: number }; response: number };
  /** Writes to the groups from 1 to `groups` that this process leads, keeping `inFlight` writes in flight until `endLoad`. */
  startLoad: {
    args: { readonly groups: number; readonly inFlight: number; readonly bytes: number };
    response: true;
  };
  endLoad: { args: object; response: Latencies };
};
