// A node of the example as raft-node 0.2.0 shipped it, with its first or second machine. Its Watch knows no pages or cursors.

import {
  ChangesCompacted,
  commandOptions,
  embedRaftNode,
  forwardToLeader,
  type MachineGroup,
  parsePeers,
  runUntilSignal,
} from "raft-node";
import { PlacementService } from "../../../examples/placement-center/gen/placement_pb.js";
import {
  allPlacements,
  machine as first,
  type Placement,
} from "../../../examples/placement-center/release-1.js";
import { machine as second } from "../../../examples/placement-center/release-2.js";

const { ID, MEMBERS = "", RELEASE } = process.env;
const machine = RELEASE === "2" ? second : first;

const node = await embedRaftNode({
  id: Number(ID),
  clusterId: "brokers",
  dataDir: `data/brokers-${ID}`,
  members: parsePeers(MEMBERS),
  machine,
  routes: (replica) => (router) =>
    router.service(PlacementService, {
      registerBroker: (broker, context) => replica.commands.registerBroker(broker, commandOptions(context)),
      createTopic: (topic, context) => replica.commands.createTopic(topic, commandOptions(context)),
      watch: ({ after }, { signal }) => placementsAfter(replica, after, signal),
      ...forwardToLeader(replica, PlacementService, { heartbeat: () => ({}) }),
    }),
});
console.log(`node ${ID} listens on port ${node.address.port}`);
await runUntilSignal(node);

async function* placementsAfter(
  replica: MachineGroup<typeof machine>,
  after: bigint | undefined,
  signal: AbortSignal,
): AsyncGenerator<{ index: bigint; placements: Placement[] }> {
  if (after === undefined) {
    const all = await replica.read(({ state, appliedIndex }) => ({
      index: appliedIndex,
      placements:
        "placements" in state ? Array.from(state.placements.range(), ([, row]) => row) : allPlacements(state),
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
