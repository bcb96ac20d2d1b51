// A fake node and call contexts, for tests of the services that need no cluster.

import { createHandlerContext, createRouterTransport, type HandlerContext } from "@connectrpc/connect";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import type { NodeEvents } from "../../../src/raft/runtime/status/events.js";
import type { PeerDialer } from "../../../src/rpc/dialing/peer-dialer.js";

/** Node 1, whose leader the test sets. */
export class FakeNode {
  readonly id = 1n;
  readonly listeners = new Set<(event: NodeEvents["leader"]) => void>();
  isMember = true;
  leaderId: bigint | undefined;
  leaderAddress: string | undefined;
  /** Each call of `readIndex` runs and removes the first of these. */
  reads: (() => bigint)[] = [];

  get isLeader(): boolean {
    return this.leaderId === this.id;
  }

  lead(leaderId: bigint | undefined, address = leaderId === undefined ? undefined : `h${leaderId}:1`): this {
    this.leaderId = leaderId;
    this.leaderAddress = address;
    for (const listener of [...this.listeners]) listener({ leaderId, term: 1n });
    return this;
  }

  on(_event: "leader", listener: (event: NodeEvents["leader"]) => void): () => void {
    this.listeners.add(listener);
    return () => this.listeners.delete(listener);
  }

  async readIndex(): Promise<bigint> {
    return this.reads.shift()?.() ?? 1n;
  }
}

/** Opens no socket, and serves no methods. */
export const FAKE_DIALER: PeerDialer = {
  dial: () => createRouterTransport(() => {}),
  neverSent: () => false,
};

type ContextOptions = Partial<Parameters<typeof createHandlerContext>[0]>;

export function contextOf(options: ContextOptions = {}): HandlerContext {
  const call = { service: KvService, method: KvService.method.set, url: "http://localhost/" };
  return createHandlerContext({ ...call, protocolName: "connect", requestMethod: "POST", ...options });
}
