// A group's `whileLeader`, for a state machine of any kind.

import type { LocalClient } from "../../raft/routing/local-client.js";
import type { StateMachine } from "../../raft/runtime/ports/state-machine.js";
import type { RaftNode } from "../../raft/runtime/raft-node.js";
import type { TaskHealth } from "../../raft/tasks/task-health.js";
import { whileLeader } from "../../raft/tasks/while-leader.js";
import type { Clock } from "../../util/clock.js";
import type { Logger } from "../../util/logger.js";
import type { RaftGroup } from "../embedded-node.js";

interface TaskServices {
  readonly node: RaftNode;
  readonly client: LocalClient;
  readonly clock: Clock;
  readonly logger: Logger;
}

export function taskRunnerOf(
  { client, ...port }: TaskServices,
  health: TaskHealth,
): RaftGroup<StateMachine>["whileLeader"] {
  const sender = {
    get inFlight(): number {
      return port.node.status().pendingProposals;
    },
  };
  return (work) => whileLeader({ port, route: client }, health, sender, work);
}
