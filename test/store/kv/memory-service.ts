// KvService on a fake node without log, disk or network, which the test controls.

import { EventEmitter } from "node:events";
import { createClient, createRouterTransport, type Transport } from "@connectrpc/connect";
import { expect } from "vitest";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { RaftNodeError } from "../../../src/raft/runtime/errors.js";
import type { ProposeOptions } from "../../../src/raft/runtime/requests/proposals.js";
import type { ReadIndexOptions } from "../../../src/raft/runtime/requests/reads.js";
import { LeaderCalls } from "../../../src/server/services/leader/leader-calls.js";
import { encodeAllowFormat } from "../../../src/store/kv/commands/kv-command.js";
import { NEWEST_COMMAND_FORMAT } from "../../../src/store/kv/kv-formats.js";
import type { KvRangeQuery } from "../../../src/store/kv/kv-state.js";
import { type KvRoutesOptions, kvRoutes } from "../../../src/store/kv/service/kv-service.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";
import { systemClock } from "../../../src/util/system-clock.js";
import { memoryStore } from "./support.js";

export const MAX_VALUE_BYTES = 20_000;
export const ALL = { range: { case: "prefix", value: "" } } as const;
export const bytes = (length: number) => new Uint8Array(length);

/** @param leader the transport to which a follower forwards its calls */
export function startService(options: Partial<KvRoutesOptions> = {}, leader?: Transport) {
  const { state, apply } = memoryStore();
  const clock = new ManualClock();
  const seen = { essential: [] as boolean[], losesResponses: 0, catchUp: () => {}, stop: () => {} };
  /** The options of each `propose` and `readIndex` call. */
  const nodeCalls: (ProposeOptions | ReadIndexOptions)[] = [];
  const events = new EventEmitter();
  const stopped = new Promise<void>((resolve) => {
    seen.stop = resolve;
  });
  const node = {
    id: 1n,
    isLeader: leader === undefined,
    leaderAddress: "memory:1",
    term: 1n,
    stopped,
    leaderId: 1n as bigint | undefined,
    isMember: true,
    on: <Event>(name: string, listener: (event: Event) => void) => {
      events.on(name, listener);
      return () => void events.off(name, listener);
    },
    readIndex: async (call: ReadIndexOptions = {}) => {
      nodeCalls.push(call);
      seen.catchUp();
      return 0n;
    },
    propose: async (data: Uint8Array, call: ProposeOptions = {}) => {
      nodeCalls.push(call);
      seen.essential.push(call.essential ?? false);
      const result = apply(data);
      state.history.wake();
      if (seen.losesResponses === 0) return { index: 0n, result };
      seen.losesResponses -= 1;
      throw new RaftNodeError("outcomeUnknown", "outcome unknown");
    },
  };
  const machine = {
    get: (key: string) => state.get(key),
    exists: (key: string) => state.get(key) !== undefined,
    read: state.read.bind(state),
    range: (query: KvRangeQuery) => state.range(query),
    history: state.history,
    leases: state.leases,
    sessions: state.sessions,
    restoredRevisions: [],
    get revision() {
      return state.revision;
    },
    get commandFormats() {
      return { newest: NEWEST_COMMAND_FORMAT, allowed: state.commandFormat, allow: encodeAllowFormat };
    },
  };
  const dialer = { dial: () => leader ?? expect.fail("there are no other nodes"), neverSent: () => false };
  const calls = new LeaderCalls({ node, dialer, clock: systemClock });
  const routes = kvRoutes({ node, calls, machine, clock, maxValueBytes: MAX_VALUE_BYTES, ...options });
  const transport = createRouterTransport(routes);
  return {
    client: createClient(KvService, transport),
    transport,
    state,
    apply,
    clock,
    seen,
    nodeCalls,
    node,
    events,
  };
}

export type Client = ReturnType<typeof startService>["client"];
