// The Connect service. Commands and queries work on every node, so only heartbeats have to be forwarded to the leader.

import { Code, ConnectError, type ConnectRouter } from "@connectrpc/connect";
import { ChangesCompacted, commandOptions, forwardToLeader, type MachineGroup } from "raft-node";
import { PlacementService } from "./gen/placement_pb.js";
import { expireSilentBrokers, type Placement } from "./machine.js";
import { allPlacements, type Release } from "./release-2.js";

export function placementRoutes(
  replica: MachineGroup<Release>,
  brokerTimeoutMs: number,
): (router: ConnectRouter) => void {
  const { commands, queries } = replica;
  const heartbeats = expireSilentBrokers(replica, brokerTimeoutMs);
  return (router) =>
    router.service(PlacementService, {
      registerBroker: (broker, context) => commands.registerBroker(broker, commandOptions(context)),
      createTopic: (topic, context) => commands.createTopic(topic, commandOptions(context)),
      watch: ({ after }, { signal }) => placementsAfter(replica, after, signal),
      ...forwardToLeader(replica, PlacementService, {
        async heartbeat({ id, epoch }, { signal }) {
          const broker = await queries.broker(id, { signal });
          if (broker?.epoch !== epoch)
            throw new ConnectError("the session has expired: register again", Code.NotFound);
          heartbeats.record(epoch);
          return {};
        },
      }),
    });
}

async function* placementsAfter(
  replica: MachineGroup<Release>,
  after: bigint | undefined,
  signal: AbortSignal,
): AsyncGenerator<{ index: bigint; placements: Placement[] }> {
  if (after === undefined) {
    const all = await replica.read(({ state, appliedIndex }) => ({
      index: appliedIndex,
      placements: allPlacements(state),
    }));
    yield all;
    after = all.index;
  }
  try {
    for await (const { index, result } of replica.changes({ after, signal })) {
      if (result.placements.length > 0) yield { index, placements: result.placements };
    }
  } catch (error) {
    if (!(error instanceof ChangesCompacted)) throw error;
    yield* placementsAfter(replica, undefined, signal);
  }
}
