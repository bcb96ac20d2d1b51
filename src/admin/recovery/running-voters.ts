// Contacts the other voters before a recovery. A group that continues with them would be forked by it.

import { once } from "node:events";
import { connect } from "node:net";
import { Code, ConnectError, createClient, type Transport } from "@connectrpc/connect";
import { GroupState, RaftHostService } from "../../gen/raftnode/host_pb.js";
import { RaftMetricsService } from "../../gen/raftnode/metrics_pb.js";
import { ConnectDialer } from "../../protocol/connect-dialer.js";
import type { GroupId, NodeId } from "../../raft/core/types.js";
import { isJoint, type Membership } from "../../raft/runtime/membership/membership.js";
import { splitAddress } from "../../rpc/dialing/address.js";
import { PATIENT_CONNECT } from "../../rpc/sessions/address-race.js";
import { hasCode } from "../../util/thrown.js";
import { hasMajority } from "./plan-recovery.js";

interface Change {
  readonly group: GroupId;
  readonly before: Membership;
  readonly after: Membership;
}

interface RunningReplica {
  readonly voters: readonly NodeId[];
  readonly leaderId: NodeId;
  readonly bootstrapId: bigint;
}

type Replicas = ReadonlyMap<GroupId, RunningReplica>;

interface Contact {
  readonly id: NodeId;
  readonly result: "responded" | "refused" | "silent";
  /** `unknown` means that the address accepts connections, but the query failed: the node may be slow, or need credentials. */
  readonly replicas: Replicas | "unknown";
}

interface Contacts {
  readonly contacted: readonly Omit<Contact, "replicas">[];
  /** The groups that still have a majority, each with its other voters that respond. */
  readonly alive: ReadonlyMap<GroupId, readonly NodeId[]>;
}

const DEADLINE_MS = 5_000;
const NONE: Replicas = new Map();

/** Queries the other voters of the groups that would get new voters. */
export async function contactVoters(
  self: NodeId,
  clusterId: string,
  changes: readonly Change[],
): Promise<Contacts> {
  const dialer = new ConnectDialer({ maxSessions: Number.POSITIVE_INFINITY });
  const queries = new Map<string, Promise<Contact>>();
  const query = (id: NodeId, address = ""): Promise<Contact> => {
    const started = queries.get(`${id} ${address}`) ?? contact(dialer, address, id, clusterId);
    queries.set(`${id} ${address}`, started);
    return started;
  };
  const check = async ({ group, before, after }: Change): Promise<[GroupId, NodeId[]][]> => {
    const others = [...new Set([...before.voters, ...before.votersOutgoing])].filter((id) => id !== self);
    const found = await Promise.all(others.map((id) => query(id, before.addresses.get(id))));
    const replicas = found.map(({ replicas: each }) =>
      each === "unknown" ? each : oldReplica(each.get(group), before, after),
    );
    const responding = others.filter((_, at) => replicas[at] !== undefined);
    // A leader shows a majority even among voters that this folder does not know yet.
    const hasLeader = replicas.some(
      (each) => typeof each === "object" && ![0n, self].includes(each.leaderId),
    );
    const isAlive = hasLeader || hasMajority(before, (id) => id === self || responding.includes(id));
    return isAlive && responding.length > 0 ? [[group, responding]] : [];
  };
  const affected = changes.filter(
    ({ before, after }) => before.voters.join() !== after.voters.join() || isJoint(before) !== isJoint(after),
  );
  const alive = new Map((await Promise.all(affected.map(check)).finally(() => dialer.close())).flat());
  return {
    alive,
    contacted: (await Promise.all(queries.values())).map(({ id, result }) => ({ id, result })),
  };
}

/** Ignores a replica that has been recovered already, or that began differently and so belongs to another group. */
function oldReplica(
  replica: RunningReplica | undefined,
  { bootstrapId = 0n }: Membership,
  after: Membership,
): RunningReplica | undefined {
  if (replica === undefined || replica.voters.join() === after.voters.join()) return undefined;
  return bootstrapId === 0n || [0n, bootstrapId].includes(replica.bootstrapId) ? replica : undefined;
}

async function contact(
  dialer: ConnectDialer,
  address: string,
  id: NodeId,
  clusterId: string,
): Promise<Contact> {
  const result = await connectTo(address);
  return {
    id,
    result,
    replicas: result === "responded" ? await replicasAt(dialer.dial(address), id, clusterId) : NONE,
  };
}

async function replicasAt(transport: Transport, id: NodeId, clusterId: string): Promise<Contact["replicas"]> {
  try {
    const metrics = await createClient(RaftMetricsService, transport).metrics({}, { timeoutMs: DEADLINE_MS });
    if (metrics.id !== id || metrics.clusterId !== clusterId) return NONE;
    const voters = metrics.membership?.members.flatMap((member) => (member.learner ? [] : member.id)) ?? [];
    const hosted = await hostedReplicas(transport);
    if (hosted === undefined && metrics.identity?.manyGroups === true) return "unknown";
    return hosted ?? new Map([[0n, { ...metrics, voters }]]);
  } catch {
    return "unknown";
  }
}

/** Returns undefined for a node that can only have group 0. */
async function hostedReplicas(transport: Transport): Promise<Replicas | undefined> {
  const client = createClient(RaftHostService, transport);
  const replicas = new Map<GroupId, RunningReplica>();
  let fromId = 0n;
  try {
    do {
      const { groups, nextId } = await client.groups({ fromId }, { timeoutMs: DEADLINE_MS });
      for (const report of groups) if (report.state !== GroupState.FAILED) replicas.set(report.id, report);
      fromId = nextId;
    } while (fromId !== 0n);
    return replicas;
  } catch (error) {
    if (ConnectError.from(error).code === Code.Unimplemented) return undefined;
    throw error;
  }
}

async function connectTo(address: string): Promise<Contact["result"]> {
  const target = splitAddress(address);
  if ("problem" in target) return "silent";
  const socket = connect({ ...target, ...PATIENT_CONNECT });
  try {
    await once(socket, "connect", { signal: AbortSignal.timeout(DEADLINE_MS) });
    return "responded";
  } catch (error) {
    return hasCode(error, "ECONNREFUSED") ? "refused" : "silent";
  } finally {
    socket.destroy();
  }
}
