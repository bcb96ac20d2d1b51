// The Connect service. Commands and queries work on every node, so only heartbeats have to be forwarded to the leader.

import { Code, ConnectError, type ConnectRouter } from "@connectrpc/connect";
import { commandOptions, forwardToLeader, type MachineGroup, RaftNodeError } from "raft-node";
import { expireSilentBrokers } from "./failover.js";
import { PlacementService } from "./gen/placement_pb.js";
import type { machine } from "./machine.js";
import { watch } from "./watch.js";

export function placementRoutes(
  replica: MachineGroup<typeof machine>,
  brokerTimeoutMs: number,
): (router: ConnectRouter) => void {
  const { commands, queries } = replica;
  const heartbeats = expireSilentBrokers(replica, brokerTimeoutMs);
  return (router) =>
    router.service(PlacementService, {
      registerBroker: (broker, context) => commands.registerBroker(broker, commandOptions(context)),
      createTopic: (topic, context) => commands.createTopic(topic, commandOptions(context)),
      async *watch(request, { signal }) {
        try {
          yield* watch(replica, request, signal);
        } catch (error) {
          retryIfBusy(error);
        }
      },
      ...forwardToLeader(replica, PlacementService, {
        async heartbeat({ id, epoch }, { signal }) {
          // The heartbeat counts even if the query is slow. One of an expired session has no effect.
          heartbeats.record(epoch);
          const broker = await queries.broker(id, { signal }).catch(retryIfBusy);
          if (broker?.epoch !== epoch)
            throw new ConnectError("the session has expired: register again", Code.NotFound);
          return {};
        },
      }),
    });
}

/** A read can time out while the node migrates or catches up. `Unavailable` makes the client try again instead of giving up. */
function retryIfBusy(error: unknown): never {
  const isBusy = error instanceof RaftNodeError && ["deadlineExceeded", "inboxFull"].includes(error.code);
  throw isBusy ? new ConnectError(error.message, Code.Unavailable) : error;
}
