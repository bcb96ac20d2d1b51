// Validates and normalizes a node's options. Ids may be numbers or bigints, and addresses may be strings or objects. Each error
// message says what a valid value looks like.

import { existsSync } from "node:fs";
import { join, resolve } from "node:path";
import { plainOptions } from "../../raft/core/plain-options.js";
import type { GroupId, NodeId } from "../../raft/core/types.js";
import { FORWARDING } from "../../raft/routing/leader-router.js";
import { DEFAULT_CALL_BUDGET } from "../../raft/routing/request.js";
import { MAX_MEMBERS } from "../../raft/runtime/bootstrap/initialize.js";
import { invalid } from "../../raft/runtime/errors.js";
import { MAX_ID } from "../../raft/runtime/membership/membership-change.js";
import {
  type ComparisonOptions,
  completeCompaction,
  completeComparison,
  completeLimits,
  completeTickInterval,
  type NodeLimits,
  type RaftOptions,
  raftConfig,
} from "../../raft/runtime/options.js";
import type { CompactionOptions } from "../../raft/runtime/snapshots/compaction-options.js";
import { completeSpaceLimits, type SpaceLimits } from "../../raft/storage/space-guard.js";
import { type TransportLimits, transportLimits } from "../../raft/transport/limits.js";
import {
  type CreateError,
  formatAddress,
  type HostAndPort,
  readAddress,
  requireDialable,
} from "../../rpc/dialing/address.js";
import { canonicalAddress } from "../../util/same-address.js";
import { shown } from "../../util/shown.js";
import { CONSOLE_MODES, type ConsoleMode } from "../http/console-files.js";
import { plainAccessOptions } from "../security/access-options.js";
import { originPolicy } from "../security/allowed-origins.js";
import { TLS_OPTION_NAMES } from "../security/tls.js";

/** An id, as a bigint or safe integer. Node ids start at 1, and group ids at 0. */
export type IdOption = NodeId | number;

/** An address, as a string such as `127.0.0.1:7001` or as `{ host, port }`. Port 0 selects a free port. */
export type AddressOption = string | HostAndPort;

/** The members of a group, as a map from id to address or as a list. */
export type MembersOption =
  ReadonlyMap<IdOption, string> | readonly { readonly id: IdOption; readonly address: string }[];

/** Folder names that the node uses itself, so the state machine cannot. */
const OWN_FOLDERS: readonly unknown[] = ["log", "snapshots"];

/** Accepts `unknown`, because callers may be plain JavaScript. */
export function readId(value: unknown, name: string, createError: CreateError): NodeId {
  return readUint64(value, name, 1n, createError);
}

function readUint64(value: unknown, name: string, least: bigint, createError: CreateError): bigint {
  const id = typeof value === "number" && Number.isSafeInteger(value) ? BigInt(value) : value;
  if (typeof id !== "bigint") {
    throw createError(`${name} must be an integer, as in 1 or 1n, got ${shown(value)}`);
  }
  if (id < least) throw createError(`${name} must be ${least} or higher, got ${id}`);
  if (id > MAX_ID) throw createError(`${name} must be ${MAX_ID} or lower, got ${id}`);
  return id;
}

/** Unlike node ids, group ids start at 0. */
export function readGroupId(value: unknown, createError: CreateError): GroupId {
  return readUint64(value, "id", 0n, createError);
}

export function readMembers(value: unknown, createError: CreateError): ReadonlyMap<NodeId, string> {
  const members = new Map<NodeId, string>();
  if (value === undefined) return members;
  for (const { id, address } of listed(value, createError)) {
    const member = readId(id, "members: id", createError);
    if (members.has(member)) throw createError(`members lists node ${member} twice`);
    if (typeof address !== "string") {
      throw createError(
        `members: address of node ${member} must be a string, as in 127.0.0.1:7001, got ${shown(address)}`,
      );
    }
    members.set(member, address);
  }
  return members;
}

/** Whether the data folder is blank. Afterwards `members` is ignored, and the cluster's membership may have changed. */
export function needsMembers({ dataDir }: Pick<GivenHostOptions, "dataDir">): boolean {
  return !existsSync(join(dataDir, "log"));
}

/** Throws unless node `self` can start a cluster with these members. */
export function checkMembers(
  self: NodeId,
  members: ReadonlyMap<NodeId, string>,
  createError: CreateError,
): void {
  if (members.size === 0) return;
  if (members.size > MAX_MEMBERS) {
    throw createError(`members lists ${members.size} nodes, at most ${MAX_MEMBERS} are allowed`);
  }
  if (!members.has(self)) {
    const ids = [...members.keys()].join(", ");
    throw createError(
      `members lists ${ids} but not this node, ${self}: add it, or omit members to join a running cluster`,
    );
  }
  for (const [id, address] of members)
    requireDialable(address, `members: address of node ${id}`, createError);
  requireDistinct(members, "members", createError);
}

export function requireDistinct(
  members: ReadonlyMap<NodeId, string>,
  name: string,
  createError: CreateError,
): void {
  const owners = new Map<string, NodeId>();
  for (const [id, text] of members) {
    const address = canonicalAddress(formatAddress(readAddress(text, name, createError)));
    const other = owners.get(address);
    if (other !== undefined) {
      throw createError(`${name} gives nodes ${other} and ${id} the same address ${address}`);
    }
    owners.set(address, id);
  }
}

/** The process options that are validated here. The rest are validated where they are used. */
export interface GivenHostOptions {
  readonly id: IdOption;
  readonly clusterId: string;
  readonly dataDir: string;
  readonly listen: AddressOption | false;
  readonly http?: AddressOption | undefined;
  readonly console?: ConsoleMode | undefined;
  readonly clients?: AddressOption | undefined;
  readonly probes?: AddressOption | undefined;
  readonly advertise?: string | undefined;
  readonly advertiseClients?: string | undefined;
  readonly allowedOrigins?: readonly string[] | undefined;
  readonly tls?: object | undefined;
  readonly access?: object | undefined;
  readonly shutdownGraceMs?: number | undefined;
  readonly transportLimits?: Partial<TransportLimits> | undefined;
  readonly log?: { readonly space?: Partial<SpaceLimits> | undefined } | undefined;
}

/** The group options that are validated here. */
export interface GivenGroupOptions {
  /** It takes the place of `stateMachine`, and its kind of group validates it. */
  readonly machine?: unknown;
  readonly stateMachine?: unknown;
  readonly stateDir?: string | undefined;
  readonly forwarding?: string | undefined;
  readonly callBudget?: Readonly<Partial<Record<string, number>>> | undefined;
  readonly tickIntervalMs?: number | undefined;
  readonly raft?: RaftOptions | undefined;
  readonly nodeLimits?: Partial<NodeLimits> | undefined;
  readonly compaction?: Partial<CompactionOptions> | undefined;
  readonly comparison?: ComparisonOptions | undefined;
}

export interface GivenNodeOptions extends Omit<GivenHostOptions, "listen">, GivenGroupOptions {
  readonly listen?: GivenHostOptions["listen"] | undefined;
  readonly members?: MembersOption | undefined;
}

export type CheckedOptions<O> = Omit<O, "id" | "listen" | "http" | "clients" | "probes"> & {
  readonly id: NodeId;
  readonly listen: HostAndPort | undefined;
  readonly http: HostAndPort | undefined;
  readonly clients: HostAndPort | undefined;
  readonly probes: HostAndPort | undefined;
};

export type MemberList = readonly { readonly id: NodeId; readonly address: string }[];

export type CheckedNodeOptions<O extends GivenNodeOptions> = Omit<CheckedOptions<O>, "members"> & {
  readonly members: MemberList;
};

/** Has no side effects. @throws RaftNodeError `invalidArgument` naming the option */
export function checkNodeOptions<O extends GivenNodeOptions>(options: O): CheckedNodeOptions<O> {
  const members = readMembers(options.members, invalid);
  const id = readId(options.id, "id", invalid);
  const { listen = members.get(id) } = options;
  if (listen === undefined) {
    throw invalid(`listen is required, as in 127.0.0.1:7001, because members does not contain node ${id}`);
  }
  const checked: CheckedOptions<O> = checkHostOptions<O & GivenHostOptions>({ ...options, listen });
  checkGroupOptions(options);
  if (needsMembers(options)) checkMembers(id, members, invalid);
  return { ...checked, members: memberList(members) };
}

/** Has no side effects. @throws RaftNodeError `invalidArgument` naming the option */
export function checkHostOptions<O extends GivenHostOptions>(options: O): CheckedOptions<O> {
  const { http, clients, probes, advertise, advertiseClients, console = "on", shutdownGraceMs = 0 } = options;
  const id = readId(options.id, "id", invalid);
  requireText(options.clusterId, "clusterId", "a name that all nodes of the cluster share");
  requireText(options.dataDir, "dataDir", "a folder that only this node uses, as in ./data/1");
  if (advertise !== undefined) requireDialable(advertise, "advertise", invalid);
  if (advertiseClients !== undefined) requireDialable(advertiseClients, "advertiseClients", invalid);
  if (!(shutdownGraceMs >= 0))
    throw invalid(`shutdownGraceMs must be 0 or more, got ${shown(shutdownGraceMs)}`);
  if (!CONSOLE_MODES.includes(console)) {
    throw invalid(`console must be ${CONSOLE_MODES.join(", ")}, got ${shown(console)}`);
  }
  originPolicy(options.allowedOrigins);
  if ((options.allowedOrigins?.length ?? 0) > 0 && (http ?? clients) === undefined) {
    throw invalid(
      "allowedOrigins applies to the addresses http and clients: set one of them, or configure CORS in your own server",
    );
  }
  transportLimits(options.transportLimits);
  completeSpaceLimits(options.log?.space);
  return {
    ...options,
    // The program may change its working directory while the node runs.
    dataDir: resolve(options.dataDir),
    ...(options.tls && { tls: withAbsoluteFiles(plainOptions(options.tls, TLS_OPTION_NAMES)) }),
    ...(options.access && { access: withAbsoluteFiles(plainAccessOptions(options.access)) }),
    id,
    listen: options.listen === false ? undefined : readAddress(options.listen, "listen", invalid),
    http: http === undefined ? undefined : readAddress(http, "http", invalid),
    clients: clients === undefined ? undefined : readAddress(clients, "clients", invalid),
    probes: probes === undefined ? undefined : readAddress(probes, "probes", invalid),
  };
}

/** @throws RaftNodeError `invalidArgument` naming the option */
export function checkGroupOptions(options: GivenGroupOptions): void {
  const { machine, stateMachine, stateDir = "state", forwarding, callBudget = {}, raft } = options;
  if (machine === undefined && typeof stateMachine !== "function") {
    throw invalid(
      "stateMachine must be a function that returns a state machine, as in () => new MemoryStateMachine(new " +
        `Counter()), got ${shown(stateMachine)}`,
    );
  }
  requireText(stateDir, "stateDir", "the name of a folder for the state machine");
  if (OWN_FOLDERS.includes(stateDir)) {
    throw invalid(
      `stateDir must not be ${OWN_FOLDERS.join(", ")}: the node uses those folders, got ${shown(stateDir)}`,
    );
  }
  if (forwarding !== undefined && !FORWARDING.some((known) => known === forwarding)) {
    throw invalid(`forwarding must be ${FORWARDING.join(" or ")}, got ${shown(forwarding)}`);
  }
  for (const [name, value] of Object.entries(plainOptions(callBudget, Object.keys(DEFAULT_CALL_BUDGET)))) {
    if (value !== undefined && !(value > 0)) {
      throw invalid(`callBudget.${name} must be greater than 0, got ${shown(value)}`);
    }
  }
  // The node validates these too, but only after its log was bootstrapped with members that may also need correcting.
  completeTickInterval(options.tickIntervalMs);
  completeLimits(options.nodeLimits);
  completeCompaction(options.compaction);
  completeComparison(options.comparison);
  raftConfig({ id: 1n, raft }, 0n, (least) => least);
}

export function memberList(members: ReadonlyMap<NodeId, string>): MemberList {
  return [...members].map(([id, address]) => ({ id, address }));
}

/** Resolves the options whose names end with `File`, also those of `tls.peer`. */
function withAbsoluteFiles(options: object): object {
  const absolute = (name: string, value: unknown): unknown => {
    if (name === "peer" && typeof value === "object" && value !== null)
      return withAbsoluteFiles(plainOptions(value, TLS_OPTION_NAMES));
    return name.endsWith("File") && typeof value === "string" && value !== "" ? resolve(value) : value;
  };
  return Object.fromEntries(Object.entries(options).map(([name, value]) => [name, absolute(name, value)]));
}

function requireText(value: unknown, name: string, wanted: string): void {
  if (typeof value === "string" && value !== "") return;
  throw invalid(`${name} must be ${wanted}, got ${shown(value)}`);
}

function listed(
  value: unknown,
  createError: CreateError,
): { readonly id: unknown; readonly address: unknown }[] {
  if (value instanceof Map) return [...value].map(([id, address]) => ({ id, address }));
  if (Array.isArray(value) && value.every((member) => typeof member === "object" && member !== null)) {
    return value.map(({ id, address }) => ({ id, address }));
  }
  throw createError(
    `members must be a list of { id, address }, or a Map from id to address, got ${shown(value)}`,
  );
}
