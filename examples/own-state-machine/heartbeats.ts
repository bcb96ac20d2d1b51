// The leader's work: it keeps the brokers' heartbeats in memory, and writes only the expiry of a silent one to the log.

import { Code, ConnectError, type MethodImpl } from "@connectrpc/connect";
import { trackHeartbeats } from "raft-node";
import { encodeCommand, FORMATS } from "./commands.ts";
import type { PlacementService } from "./gen/placement_pb.ts";
import type { Replica } from "./service.ts";

const TIMEOUT_MS = 10_000;

/** Starts the expiry, and returns the handler of heartbeats, which must run on the leader. */
export function trackBrokers(replica: Replica): MethodImpl<typeof PlacementService.method.heartbeat> {
  const heartbeats = trackHeartbeats(replica, {
    timeoutMs: TIMEOUT_MS,
    sessions: () => replica.read((store) => store.liveBrokers()),
    key: ({ id, epoch }) => `${id}/${epoch}`,
    async expire({ id, epoch }, { signal }) {
      await replica.formats.require(FORMATS.expireBroker);
      // Without the signal, a deposed leader's expiry would be forwarded to the new one, which may have had heartbeats.
      await replica.write(encodeCommand({ case: "expireBroker", value: { id, epoch } }), { signal });
    },
  });
  return async ({ id, epoch }, { signal }) => {
    heartbeats.record(`${id}/${epoch}`);
    const broker = await replica.read((store) => store.broker(id), { signal });
    if (broker?.epoch === epoch && !broker.expired) return broker;
    throw new ConnectError(`broker ${id} has no live epoch ${epoch}: register it again`, Code.NotFound);
  };
}
