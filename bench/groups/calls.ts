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

export type HostCalls = {
  /** Creates groups 1 to `count`; resolves with how long that took, in milliseconds. */
  createGroups: { args: { readonly count: number }; answer: number };
  /** Resolves when every local group has a leader other than `lost`. Returns the time in milliseconds since the epoch. */
  allLed: { args: { readonly lost: number }; answer: number };
  counts: { args: object; answer: HostCounts };
  /** Memory use after a garbage collection. */
  memory: { args: object; answer: Memory };
  balance: { args: object; answer: true };
  /** Counts the groups from 1 to `groups` that this process leads. */
  ledOf: { args: { readonly groups: number }; answer: number };
  /** Writes to the groups from 1 to `groups` that this process leads, keeping `inFlight` writes in flight until `endLoad`. */
  startLoad: {
    args: { readonly groups: number; readonly inFlight: number; readonly bytes: number };
    answer: true;
  };
  endLoad: { args: object; answer: Latencies };
};
