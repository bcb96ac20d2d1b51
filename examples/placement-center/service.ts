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
      async createTopic(topic, context) {
        const rows = await commands.createTopic(topic, commandOptions(context));
        return { placements: rows.map((row, partition) => ({ topic: topic.name, partition, ...row })) };
      },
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
          // The local read does not wait for commands in flight. Only a linearizable one can prove that the session is gone.
          for (const consistency of ["serializable", "linearizable"] as const)
            if ((await queries.broker(id, { signal, consistency }).catch(retryIfBusy))?.epoch === epoch)
              return {};
          throw new ConnectError("the session has expired: register again", Code.NotFound);
        },
      }),
    });
}

/** A read can fail while the node catches up or builds an index. `Unavailable` makes the client try again. */
function retryIfBusy(error: unknown): never {
  const isBusy =
    error instanceof RaftNodeError && ["deadlineExceeded", "inboxFull", "readDropped"].includes(error.code);
  throw isBusy ? new ConnectError(error.message, Code.Unavailable) : error;
}
