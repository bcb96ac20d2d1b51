// Asks the other processes which groups have this one as a member. Its own folder lacks those that were created while it was down.

import { Code, ConnectError, createClient } from "@connectrpc/connect";
import { RaftHostService } from "../../../gen/raftnode/host_pb.js";
import type { GroupId } from "../../../raft/core/types.js";
import type { HostProcess } from "../../process/host-process.js";
import type { MemberList } from "../../process/node-options.js";

export interface ExpectedGroups {
  readonly ids: ReadonlySet<GroupId>;
  /** False if a process that is alive has not responded. */
  readonly isComplete: boolean;
}

const CALL = { timeoutMs: 2_000 };

/** Never rejects. Leaves out the groups whose replica was deleted here, because it does not return by itself. */
export async function askForExpectedGroups(host: HostProcess, peers: MemberList): Promise<ExpectedGroups> {
  const { dialer, logs, network, options } = host;
  const ids = new Set<GroupId>();
  const ask = async ({ id: peer, address }: MemberList[number]): Promise<boolean> => {
    try {
      const client = createClient(RaftHostService, dialer.dial(address));
      let fromId = 0n;
      do {
        const { groups, nextId } = await client.groups({ fromId }, CALL);
        for (const { id, processId, voters, learners } of groups) {
          const isMember = processId === peer && [...voters, ...learners].includes(options.id);
          if (isMember && !logs.isRemoved(id)) ids.add(id);
        }
        fromId = nextId > fromId ? nextId : 0n;
      } while (fromId !== 0n);
      return true;
    } catch (error) {
      const hasOneGroup = ConnectError.from(error).code === Code.Unimplemented;
      return hasOneGroup || !network.transport.liveness.isAlive(peer);
    }
  };
  const results = await Promise.all(peers.map(ask));
  return { ids, isComplete: results.every(Boolean) };
}
