// How a node of the placement center is configured: typed, with every text that people type parsed in one place.

import { defined } from "../core/defined.js";
import type { NodeId } from "../core/types.js";
import type { AccessOptions } from "../embed/access.js";
import { CONSOLE_MODES, type ConsoleMode } from "../embed/http/console-files.js";
import {
  type AddressOption,
  checkMembers,
  type IdOption,
  type MembersOption,
  needsMembers,
  readAddress,
  readId,
  readMembers,
  requireDialable,
  requireDistinct,
} from "../embed/node-options.js";
import type { TlsOptions } from "../embed/tls.js";
import type { Logger } from "../node/ports.js";
import type { CompactionOptions } from "../node/snapshots/snapshotting.js";
import { formatAddress, type HostAndPort } from "../services/address.js";
import type { LogLevelControl } from "../services/admin-service.js";
import type { Forwarding } from "../services/leader/forwarding.js";
import type { SpaceLimits } from "../storage/space-guard.js";
import type { AutoCompaction } from "./kv/history/kv-auto-compaction.js";
import { DEFAULT_HISTORY_LIMITS } from "./kv/history/kv-history.js";
import { DEFAULT_MAX_VALUE_BYTES, MAX_VALUE_BYTES } from "./kv/kv-limits.js";

/** A configuration that must not run; the message says which value is wrong and what would be right. */
export class PlacementConfigInvalid extends Error {
  override readonly name = "PlacementConfigInvalid";
}

export interface PlacementLimits {
  /** Bytes; a larger value is refused with ResourceExhausted. Default 1.5 MiB; at most 8 MiB. */
  readonly maxValueBytes: number;
  /** For clients that name no deadline. Default 5,000. */
  readonly defaultDeadlineMs: number;
  /** Revisions that a node keeps at most, for watches and for ranges of earlier revisions. Default 1,000,000; with `autoCompaction`, no limit. */
  readonly historyRevisions: number;
  /** Their size on disk in bytes, at most. Default 1 GiB; with `autoCompaction`, no limit. */
  readonly historyBytes: number;
}

export interface PlacementConfig {
  /** 1 or higher, unique in the cluster, for ever: a removed node's id is not used again. */
  readonly id: IdOption;
  /** Nodes of other clusters are refused. 1 to 64 letters, digits, `.`, `_`, `-`. */
  readonly clusterId: string;
  /** Made if it does not exist. Belongs to this node alone. */
  readonly dataDir: string;
  /** `host:port` for peers and clients (HTTP/2). Port 0: choose one. */
  readonly listen: AddressOption;
  /** Where others reach `listen`. Default: the node's own entry in `members`, else `listen`. */
  readonly advertise?: string | undefined;
  /** `host:port` for HTTP/1.1: JSON for curl. Default: none. */
  readonly http?: AddressOption | undefined;
  /** What browsers find at `/` of `http`: the console, one that changes nothing, or none. Default `on`. */
  readonly console?: ConsoleMode | undefined;
  /** A further address for clients alone, where those of etcd look for it: `host:port`, or the host for port 2379. Default: none. */
  readonly etcd?: AddressOption | undefined;
  /**
   * The members of a new cluster, this node among them; the same on each. Only looked at while the data folder is
   * blank. Absent or empty: this node waits until it is added to a cluster.
   */
  readonly members?: MembersOption | undefined;
  /**
   * Certificates, for both listeners and for the connections to other nodes: all nodes of a cluster have TLS, or none.
   * Default: none, and then `listen`, `http` and `advertise` must stay on this machine.
   */
  readonly tls?: TlsOptions | undefined;
  /**
   * Without TLS, let peers and clients on other machines in: the network between them is trusted. Without tokens,
   * every machine on it may do everything. Default false.
   */
  readonly insecurePeers?: boolean | undefined;
  /** Who may do what. Default: who calls from this machine, or with a verified certificate, may do everything. */
  readonly access?: AccessOptions | undefined;
  /** Milliseconds of one tick: 10 without a leader start an election. Default 100. */
  readonly tickIntervalMs?: number | undefined;
  /** Whether the leader may answer reads with consistency `leaderLease` by its lease; the same on all nodes. Default no. */
  readonly leaseReads?: boolean | undefined;
  /** Whether a leader whose process has ended is replaced without waiting for the election timeout. Default true. */
  readonly fastFailover?: boolean | undefined;
  /** What a node that does not lead does with writes and linearizable reads. Default `forward`. */
  readonly forwarding?: Forwarding | undefined;
  readonly limits?: Partial<PlacementLimits> | undefined;
  /** How often an idle watch of etcd's API gets the progress notifications that it asked for. 100 to 3,600,000; default 10,000. */
  readonly watchProgressIntervalMs?: number | undefined;
  /**
   * Has every node forget earlier revisions by itself, with what is to be kept at least: `{ retentionMs: 3_600_000 }` or
   * `{ retentionRevisions: 10_000 }`. Default: none is forgotten before the limits of the history are reached.
   */
  readonly autoCompaction?: AutoCompaction | undefined;
  /** When the log is compacted, and how much of it stays for nodes that are a little behind. Default 10,000 and 5,000. */
  readonly compaction?: Partial<CompactionOptions> | undefined;
  /** How much room the log may take, and how much must stay free on the disk: beyond, writes are refused. */
  readonly space?: Partial<SpaceLimits> | undefined;
  readonly logger?: Logger | undefined;
  /** How operators change how much that logs while the node runs. Default: they cannot. */
  readonly logLevel?: LogLevelControl | undefined;
}

export interface CheckedPlacementConfig
  extends Omit<PlacementConfig, "id" | "listen" | "http" | "etcd" | "limits" | "members" | "console"> {
  readonly id: NodeId;
  readonly members: ReadonlyMap<NodeId, string>;
  readonly listen: HostAndPort;
  readonly http: HostAndPort | undefined;
  readonly etcd: HostAndPort | undefined;
  readonly limits: PlacementLimits;
  readonly console: ConsoleMode;
}

export const DEFAULT_PLACEMENT_LIMITS: PlacementLimits = {
  maxValueBytes: DEFAULT_MAX_VALUE_BYTES,
  defaultDeadlineMs: 5_000,
  historyRevisions: DEFAULT_HISTORY_LIMITS.maxRevisions,
  historyBytes: DEFAULT_HISTORY_LIMITS.maxBytes,
};

export const DEFAULT_WATCH_PROGRESS_INTERVAL_MS = 10_000;
export const MIN_WATCH_PROGRESS_INTERVAL_MS = 100;
export const MAX_WATCH_PROGRESS_INTERVAL_MS = 3_600_000;

export const MAX_HISTORY_REVISIONS = 1_000_000_000_000;
export const MAX_HISTORY_BYTES = 1024 ** 4;
/** The default limits protect a store that nobody compacts. They must not cut a retention short. */
const WITH_AUTO_COMPACTION: Partial<PlacementLimits> = {
  historyRevisions: MAX_HISTORY_REVISIONS,
  historyBytes: MAX_HISTORY_BYTES,
};
/** Where etcd's clients look unless they are told otherwise. */
const ETCD_PORT = 2379;
const MIN_RETENTION_MS = 1_000;
const MAX_RETENTION_MS = 100 * 24 * 60 * 60_000;
const CLUSTER_ID = /^[A-Za-z0-9._-]{1,64}$/;
const MAX_NODE_ID = (1n << 64n) - 1n;

/**
 * `host:port`; port 0 stands for "choose one".
 * @param name what the value is called where it was typed, for the message.
 * @throws PlacementConfigInvalid
 */
export function parseAddress(text: string, name = "address"): HostAndPort {
  return readAddress(text, name, invalid);
}

/**
 * `1=127.0.0.1:7001,2=127.0.0.1:7002`: the members of a cluster, by id.
 * @throws PlacementConfigInvalid
 */
export function parsePeers(text: string, name = "peers"): ReadonlyMap<NodeId, string> {
  const peers = new Map<NodeId, string>();
  for (const part of text.split(",")) {
    const [, idText = "", address = ""] = /^\s*([0-9]{1,20})=(.*?)\s*$/.exec(part) ?? [];
    const id = idText === "" ? 0n : BigInt(idText);
    if (id < 1n || id > MAX_NODE_ID) {
      throw new PlacementConfigInvalid(
        `${name} ${JSON.stringify(part)} is not id=host:port with an id of 1 or higher, as in 1=127.0.0.1:7001,2=127.0.0.1:7002`,
      );
    }
    if (peers.has(id)) throw new PlacementConfigInvalid(`${name} names node ${id} twice`);
    requireDialable(address, `${name}: address of node ${id}`, invalid);
    peers.set(id, formatAddress(readAddress(address, name, invalid)));
  }
  requireDistinct(peers, name, invalid);
  return peers;
}

/** Where a client begins: `host:port`, several with commas between them, or a list. @throws PlacementConfigInvalid */
export function parseEndpoints(given: unknown): readonly string[] {
  const endpoints = typeof given === "string" ? given.split(",").map((part) => part.trim()) : given;
  if (!Array.isArray(endpoints) || endpoints.length === 0) {
    throw invalid("endpoints is empty: name at least one node, as in 127.0.0.1:7001");
  }
  return endpoints.map((endpoint: unknown) => {
    requireDialable(endpoint, "endpoint", invalid);
    return typeof endpoint === "string"
      ? endpoint
      : formatAddress(readAddress(endpoint, "endpoint", invalid));
  });
}

/** Completes and checks a configuration. @throws PlacementConfigInvalid */
export function checkPlacementConfig(config: PlacementConfig): CheckedPlacementConfig {
  const id = readId(config.id, "id", invalid);
  const members = readMembers(config.members, invalid);
  if (!CLUSTER_ID.test(config.clusterId)) {
    throw new PlacementConfigInvalid(
      `cluster id ${JSON.stringify(config.clusterId)} must be 1 to 64 letters, digits, ".", "_" or "-"`,
    );
  }
  if (typeof config.dataDir !== "string" || config.dataDir === "")
    throw new PlacementConfigInvalid("data folder is empty: name a folder, as in ./data/1");
  if (config.advertise !== undefined) requireDialable(config.advertise, "advertise", invalid);
  if (needsMembers(config)) checkMembers(id, members, invalid);
  if (config.autoCompaction !== undefined) checkAutoCompaction(config.autoCompaction);
  const { console = "on", watchProgressIntervalMs = DEFAULT_WATCH_PROGRESS_INTERVAL_MS } = config;
  requireWhole(
    "watchProgressIntervalMs",
    watchProgressIntervalMs,
    MAX_WATCH_PROGRESS_INTERVAL_MS,
    MIN_WATCH_PROGRESS_INTERVAL_MS,
  );
  if (!CONSOLE_MODES.includes(console)) {
    throw invalid(`console is ${JSON.stringify(console)}: give ${CONSOLE_MODES.join(", ")}`);
  }
  return {
    ...config,
    id,
    members,
    listen: readAddress(config.listen, "listen", invalid),
    http: config.http === undefined ? undefined : readAddress(config.http, "http", invalid),
    etcd: config.etcd === undefined ? undefined : readEtcdAddress(config.etcd),
    console,
    limits: checkLimits({
      ...DEFAULT_PLACEMENT_LIMITS,
      ...(config.autoCompaction && WITH_AUTO_COMPACTION),
      ...defined(config.limits ?? {}),
    }),
  };
}

function readEtcdAddress(given: AddressOption): HostAndPort {
  return typeof given === "string" ? parseEtcdAddress(given) : readAddress(given, "etcd", invalid);
}

/** `host:port`, or a host alone. @throws PlacementConfigInvalid */
export function parseEtcdAddress(text: string, name = "etcd"): HostAndPort {
  const isHost = !text.includes(":") || text.endsWith("]");
  return readAddress(isHost ? `${text}:${ETCD_PORT}` : text, name, invalid);
}

function invalid(message: string): PlacementConfigInvalid {
  return new PlacementConfigInvalid(message);
}

function checkLimits(limits: PlacementLimits): PlacementLimits {
  requireWhole("maxValueBytes", limits.maxValueBytes, MAX_VALUE_BYTES);
  requireWhole("defaultDeadlineMs", limits.defaultDeadlineMs, 60_000);
  requireWhole("historyRevisions", limits.historyRevisions, MAX_HISTORY_REVISIONS);
  requireWhole("historyBytes", limits.historyBytes, MAX_HISTORY_BYTES);
  return limits;
}

function checkAutoCompaction(given: AutoCompaction): void {
  if ("retentionMs" in given) {
    const { retentionMs } = given;
    requireWhole("autoCompaction.retentionMs", retentionMs, MAX_RETENTION_MS, MIN_RETENTION_MS);
  } else {
    requireWhole("autoCompaction.retentionRevisions", given.retentionRevisions, MAX_HISTORY_REVISIONS);
  }
}

function requireWhole(name: string, value: number, most: number, least = 1): void {
  if (Number.isSafeInteger(value) && value >= least && value <= most) return;
  throw new PlacementConfigInvalid(`${name} must be a whole number from ${least} to ${most}, is ${value}`);
}
