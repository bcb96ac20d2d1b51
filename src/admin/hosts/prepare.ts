// Checks that an operation is possible, and returns the cluster's state with the directory entries that the operation sets.

import { createClient } from "@connectrpc/connect";
import type { NodeId } from "../../core/types.js";
import { type HostSurvey, isInProgress } from "../../diagnosis/check-placement.js";
import { firstEntry } from "../../embed/host/directory/directory.js";
import { readGroupId, readId, requireDialable, shown } from "../../embed/node-options.js";
import { type DirectoryEntry, ProcessState, RaftHostService } from "../../gen/service_pb.js";
import type { PeerDialer } from "../../services/leader/forwarding.js";
import { isSameAddress } from "../../util/same-address.js";
import { type ClusterProcess, type ClusterState, clusterStateOf } from "./cluster-state.js";
import { commandOf, type HostOperation, HostOperationError } from "./operation.js";
import { refused } from "./operation-plan.js";
import { problemOf, surveyHosts } from "./survey.js";

export interface Connection {
  readonly dialer: PeerDialer;
  readonly endpoints: readonly string[];
  readonly deadlineMs: number;
}

const SURVEY_ATTEMPTS = 3;
const TYPES = ["add", "rebalance", "drain", "remove", "replace", "update", "promote", "rebuild"];

export function invalid(message: string): HostOperationError {
  return new HostOperationError("invalidArgument", message);
}

/** Validates an operation, and converts its ids to bigints. */
export function readOperation(given: HostOperation): HostOperation<bigint> {
  if (!TYPES.includes(given.type))
    throw invalid(`type must be one of ${TYPES.join(", ")}, got ${shown(given.type)}`);
  if (given.type === "rebalance") {
    const { replicas = 1 } = given;
    if (Number.isInteger(replicas) && replicas > 0) return given;
    throw invalid(`replicas must be a positive integer, got ${shown(replicas)}`);
  }
  const id = readId(given.id, "id", invalid);
  if (given.type === "add" || given.type === "update" || given.type === "replace")
    requireDialable(given.address, "address", invalid);
  if (given.type === "rebuild")
    return { ...given, id, group: given.group === undefined ? undefined : readGroupId(given.group, invalid) };
  if (given.type !== "replace") return { ...given, id };
  const newId = readId(given.newId, "newId", invalid);
  if (newId === id)
    throw invalid(`node ${id} cannot be replaced by itself: use \`member rebuild\`, or a new id`);
  return { ...given, id, newId };
}

/** @param ownRun the run of this operation, once it has published its record */
export async function prepare(
  operation: HostOperation<bigint>,
  connection: Connection,
  ownRun: bigint | undefined,
): Promise<ClusterState> {
  const survey = await surveyPatiently(connection);
  if (new Set(survey.processes.flatMap(({ metrics }) => metrics?.clusterId ?? [])).size > 1)
    throw refused("the endpoints belong to several clusters: name those of one");
  const state = clusterStateOf(survey);
  const last = state.lastOperation;
  const isOther = ownRun === undefined && operation.type !== "add" && last?.command !== commandOf(operation);
  if (last !== undefined && isOther && isInProgress(last, survey.processes))
    throw refused(
      `\`${last.command}\` is in progress: wait for it, or stop it; if it was killed, try again in 15 seconds`,
    );
  if (survey.directory === undefined && ["add", "drain", "rebalance"].includes(operation.type))
    throw refused(
      "the nodes run an older version, which cannot remember a node without groups: upgrade them first",
    );
  if (operation.type === "rebalance") return state;
  if (operation.type === "add")
    return withNewcomer(state, operation.id, operation.address, undefined, connection);
  const subject = state.processes.get(operation.id);
  // Older versions forget a process as soon as it has left its last group.
  if (subject === undefined && ownRun !== undefined) return state;
  if (subject === undefined) throw refused(`node ${operation.id} is not a member of this cluster`);
  const draining = subject.entry.state === ProcessState.REMOVED ? {} : { state: ProcessState.DRAINING };
  switch (operation.type) {
    case "drain":
    case "remove":
      return withEntry(state, subject, draining);
    case "replace":
      return withNewcomer(
        withEntry(state, subject, draining),
        operation.newId,
        operation.address,
        operation.id,
        connection,
      );
    case "update": {
      const { id, address, force } = operation;
      const found = force === true ? subject : await findProcess(state, id, address, connection);
      return withEntry(state, { ...found, entry: subject.entry }, { address });
    }
    default:
      if (subject.isUp) return state;
      throw refused(`node ${operation.id} does not respond: start it, or name it with --endpoints`);
  }
}

/** A busy process may miss one survey. Planning without it would move replicas to the wrong places, or refuse to. */
async function surveyPatiently({ dialer, endpoints, deadlineMs }: Connection): Promise<HostSurvey> {
  for (let attempt = 1; ; attempt += 1) {
    const survey = await surveyHosts(dialer, endpoints, "all", deadlineMs);
    if (survey === undefined)
      throw new HostOperationError(
        "unreachable",
        `${endpoints.join(", ")}: no node with many groups responds`,
      );
    const isComplete = survey.processes.every(({ id, metrics }) => id === 0n || metrics !== undefined);
    if (isComplete || attempt === SURVEY_ATTEMPTS) return survey;
  }
}

/** Returns the state with a changed entry. Its version is at least the time, so that it also beats copies that were missed. */
export function withEntry(
  state: ClusterState,
  process: ClusterProcess,
  change: Partial<Pick<DirectoryEntry, "address" | "state">>,
): ClusterState {
  const { entry: old } = process;
  const entry = { ...old, ...change };
  if (entry.state !== old.state || entry.address !== old.address)
    entry.version = BigInt(Math.max(Date.now(), Number(old.version) + 1));
  return { ...state, processes: new Map(state.processes).set(entry.id, { ...process, entry }) };
}

/** @param replaced a process whose address the new one may have */
async function withNewcomer(
  state: ClusterState,
  id: NodeId,
  address: string,
  replaced: NodeId | undefined,
  connection: Connection,
): Promise<ClusterState> {
  for (const [other, known] of state.processes) {
    if (known.entry.state === ProcessState.REMOVED || other === replaced) continue;
    if (other === id && !isSameAddress(known.address, address))
      throw refused(
        `node ${id} is already a member, at ${known.address}: use \`member update\` if it has moved`,
      );
    if (other !== id && isSameAddress(known.address, address))
      throw refused(`${address} is the address of node ${other}: use \`member replace ${other}\``);
  }
  const found = await findProcess(state, id, address, connection);
  const entry = state.processes.get(id)?.entry ?? found.entry;
  return withEntry(state, { ...found, entry }, { address, state: ProcessState.ACTIVE });
}

async function findProcess(
  { clusterId }: ClusterState,
  id: NodeId,
  address: string,
  { dialer, deadlineMs: timeoutMs }: Connection,
): Promise<ClusterProcess> {
  const { processes } = await createClient(RaftHostService, dialer.dial(address))
    .processes({ onlyAsked: true }, { timeoutMs })
    .catch((error: unknown) => {
      throw refused(`node ${id} cannot be reached at ${problemOf(error, address)}; start it there first`);
    });
  const [{ metrics, zone = "" } = {}] = processes;
  if (metrics?.id !== id || metrics.clusterId !== clusterId)
    throw refused(
      `node ${metrics?.id} of cluster ${metrics?.clusterId} responds at ${address}, not node ${id} of ${clusterId}`,
    );
  return { entry: { ...firstEntry(id, address), zone }, address, isUp: true, isFull: metrics.outOfSpace };
}
