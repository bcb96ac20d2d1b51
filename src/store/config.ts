// The typed configuration of a placement center node. All user-supplied text is parsed here.

import { invalidConfig, PlacementConfigInvalid } from "../client/endpoints.js";
import { defined } from "../raft/core/defined.js";
import { plainOptions } from "../raft/core/plain-options.js";
import type { NodeId } from "../raft/core/types.js";
import type { Forwarding } from "../raft/routing/leader-router.js";
import type { ComparisonOptions } from "../raft/runtime/options.js";
import type { CompactionOptions } from "../raft/runtime/snapshots/compaction-options.js";
import type { SpaceLimits } from "../raft/storage/space-guard.js";
import { formatAddress, type HostAndPort, readAddress, requireDialable } from "../rpc/dialing/address.js";
import { CONSOLE_MODES, type ConsoleMode } from "../server/http/console-files.js";
import {
  type AddressListOptions,
  readAddressList,
  usesAddresses,
  type WithAddresses,
} from "../server/process/address-list.js";
import {
  type AddressOption,
  checkMembers,
  type IdOption,
  type MembersOption,
  needsMembers,
  readId,
  readMembers,
  requireDistinct,
} from "../server/process/node-options.js";
import type { AccessOptions } from "../server/security/access-options.js";
import type { TlsOptions } from "../server/security/tls.js";
import type { LogLevelControl } from "../server/services/admin-service.js";
import type { Logger } from "../util/logger.js";
import { shown } from "../util/shown.js";
import type { AutoCompaction } from "./kv/history/kv-auto-compaction.js";
import { DEFAULT_HISTORY_LIMITS } from "./kv/history/kv-history.js";
import { DEFAULT_MAX_VALUE_BYTES, MAX_VALUE_BYTES } from "./kv/kv-limits.js";

/** Limits on a placement center's values, call deadlines and history. */
export interface PlacementLimits {
  /** Maximum size of a value in bytes. Larger values are rejected with ResourceExhausted. Default 1.5 MiB; at most 8 MiB. */
  readonly maxValueBytes: number;
  /** The deadline of calls that do not set one. Default 5,000. */
  readonly defaultDeadlineMs: number;
  /**
   * Maximum number of revisions that a node keeps for watches and reads of earlier revisions. Default 1,000,000; with
   * `autoCompaction`, no limit.
   */
  readonly historyRevisions: number;
  /** Maximum size of the history on disk, in bytes. Default 1 GiB; with `autoCompaction`, no limit. */
  readonly historyBytes: number;
}

/** The configuration of one placement center node, for `startPlacementCenter`. */
export interface PlacementConfig {
  /** The node's id: 1 or higher, and unique in the cluster. The id of a removed node must never be reused. */
  readonly id: IdOption;
  /** The cluster's id: 1 to 64 letters, digits, `.`, `_` or `-`. Nodes of other clusters are rejected. */
  readonly clusterId: string;
  /** The data folder, which is created if it does not exist. It must not be shared with another node. */
  readonly dataDir: string;
  /** The `host:port` to listen on for peers and clients (HTTP/2). Port 0 picks a free port. */
  readonly listen: AddressOption;
  /** The address at which others reach `listen`. Default: the node's own entry in `members`, or else `listen`. */
  readonly advertise?: string | undefined;
  /** The `host:port` to listen on for JSON over HTTP/1.1, for tools such as curl. Default: none. */
  readonly http?: AddressOption | undefined;
  /** Whether `/` of the `http` listener serves the web console, a read-only console, or nothing. Default `on`. */
  readonly console?: ConsoleMode | undefined;
  /** An additional, client-only address for etcd clients: `host:port`, or only a host for port 2379. Default: none. */
  readonly etcd?: AddressOption | undefined;
  /** The `host:port` that etcd's member lists give clients for this node. Default: derived from `etcd`, or else `advertise`. */
  readonly advertiseEtcd?: string | undefined;
  /** The node's name in etcd's member lists: 1 to 253 ASCII characters, without spaces, `,` or `=`. Default: `node-` and its id. */
  readonly name?: string | undefined;
  /** The `host:port` to listen on for probes alone, over plain HTTP even if the node uses TLS. Default: none. */
  readonly probes?: AddressOption | undefined;
  /**
   * The members of a new cluster, including this node. The list must be the same on every node, and is used only while the data
   * folder is empty. If it is absent or empty, this node waits to be added to a cluster.
   */
  readonly members?: MembersOption | undefined;
  /**
   * Certificates for both listeners and for connections to other nodes. Either all nodes of a cluster use TLS, or none do.
   * Default: no TLS, in which case `listen`, `http` and `advertise` must be local to this host.
   */
  readonly tls?: TlsOptions | undefined;
  /**
   * Accepts peers and clients on other hosts without TLS. Use it only on a trusted network: without tokens, every host on
   * it has full access. Default false.
   */
  readonly insecurePeers?: boolean | undefined;
  /** Access control. Default: callers on this host, and callers with a verified certificate, have full access. */
  readonly access?: AccessOptions | undefined;
  /** The length of a tick in milliseconds. An election starts after 10 ticks without a leader. Default 100. */
  readonly tickIntervalMs?: number | undefined;
  /** Whether the leader may serve `leaderLease` reads from its lease. Must be the same on all nodes. Default false. */
  readonly leaseReads?: boolean | undefined;
  /** Whether a leader whose process has ended is replaced without waiting for the election timeout. Default true. */
  readonly fastFailover?: boolean | undefined;
  /** How the members compare their states, and what a node does that differs from the majority. */
  readonly comparison?: ComparisonOptions | undefined;
  /** How a node that is not the leader handles writes and linearizable reads. Default `forward`. */
  readonly forwarding?: Forwarding | undefined;
  /** Limits of the store. */
  readonly limits?: Partial<PlacementLimits> | undefined;
  /** Whether `/metrics` also has the series that etcd's alerts and dashboards use. Default false. */
  readonly etcdMetrics?: boolean | undefined;
  /** The interval between progress notifications on an idle etcd watch that requested them. 100 to 3,600,000; default 10,000. */
  readonly watchProgressIntervalMs?: number | undefined;
  /**
   * Compacts old revisions on every node, but keeps at least `{ retentionMs }` or `{ retentionRevisions }`. Default: revisions are
   * kept until the history limits are reached.
   */
  readonly autoCompaction?: AutoCompaction | undefined;
  /** When to compact the log, and how many entries to keep for slightly lagging nodes. Default 10,000 and 5,000. */
  readonly compaction?: Partial<CompactionOptions> | undefined;
  /** The maximum size of the log and the minimum free disk space. Writes are rejected beyond these limits. */
  readonly space?: Partial<SpaceLimits> | undefined;
  /** A structured logger, such as one of `pino`. Default: problems that need a person become process warnings. */
  readonly logger?: Logger | undefined;
  /** Lets operators change the log level at run time. Default: the level cannot be changed. */
  readonly logLevel?: LogLevelControl | undefined;
}

/** A configuration with `id`, or one with `addresses`. */
export type AnyPlacementConfig = PlacementConfig | WithAddresses<PlacementConfig>;

const CONFIG_NAMES: readonly string[] = Object.keys({
  id: true,
  clusterId: true,
  dataDir: true,
  listen: true,
  advertise: true,
  http: true,
  console: true,
  etcd: true,
  advertiseEtcd: true,
  name: true,
  probes: true,
  members: true,
  tls: true,
  insecurePeers: true,
  access: true,
  tickIntervalMs: true,
  leaseReads: true,
  fastFailover: true,
  comparison: true,
  forwarding: true,
  limits: true,
  etcdMetrics: true,
  watchProgressIntervalMs: true,
  autoCompaction: true,
  compaction: true,
  space: true,
  logger: true,
  logLevel: true,
} satisfies Record<keyof PlacementConfig, true>);

/** How a node finds its place in the cluster. */
type CheckedPlace =
  { readonly id: NodeId; readonly members: ReadonlyMap<NodeId, string> } | AddressListOptions;

export type CheckedPlacementConfig = CheckedSettings & CheckedPlace;

interface CheckedSettings
  extends Omit<
    PlacementConfig,
    "id" | "listen" | "http" | "etcd" | "probes" | "limits" | "members" | "console"
  > {
  readonly listen: HostAndPort;
  readonly http: HostAndPort | undefined;
  readonly etcd: HostAndPort | undefined;
  readonly probes: HostAndPort | undefined;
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
export const MAX_HISTORY_REVISIONS = 1_000_000_000_000;
export const MAX_HISTORY_BYTES = 1024 ** 4;

export type IntegerRange = Readonly<Record<"min" | "max" | "byDefault", number>>;

/** The valid values of the integer options, for programs and for the command's settings. */
export const OPTION_RANGES = {
  maxValueBytes: { min: 1, max: MAX_VALUE_BYTES, byDefault: DEFAULT_PLACEMENT_LIMITS.maxValueBytes },
  defaultDeadlineMs: { min: 1, max: 60_000, byDefault: DEFAULT_PLACEMENT_LIMITS.defaultDeadlineMs },
  historyRevisions: {
    min: 1,
    max: MAX_HISTORY_REVISIONS,
    byDefault: DEFAULT_PLACEMENT_LIMITS.historyRevisions,
  },
  historyBytes: { min: 1, max: MAX_HISTORY_BYTES, byDefault: DEFAULT_PLACEMENT_LIMITS.historyBytes },
  watchProgressIntervalMs: { min: 100, max: 3_600_000, byDefault: DEFAULT_WATCH_PROGRESS_INTERVAL_MS },
};

/** The default limits protect a store that nobody compacts. They must not cut a retention short. */
const WITH_AUTO_COMPACTION: Partial<PlacementLimits> = {
  historyRevisions: MAX_HISTORY_REVISIONS,
  historyBytes: MAX_HISTORY_BYTES,
};
/** The default port of etcd's clients. */
const ETCD_PORT = 2379;
const RETENTION_MS = { min: 1_000, max: 100 * 24 * 60 * 60_000 };
const CLUSTER_ID = /^[A-Za-z0-9._-]{1,64}$/;
/** etcdctl prints members as `name=URL,name=URL`. */
export const MEMBER_NAME = /^(?!.*[,=])[\x21-\x7e]{1,253}$/;
export const MEMBER_NAME_RULE = '1 to 253 ASCII characters, without spaces, "," or "="';
const MAX_NODE_ID = (1n << 64n) - 1n;

/**
 * Parses a member list such as `1=127.0.0.1:7001,2=127.0.0.1:7002` into addresses by node id.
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
    if (peers.has(id)) throw new PlacementConfigInvalid(`${name} lists node ${id} twice`);
    requireDialable(address, `${name}: address of node ${id}`, invalidConfig);
    peers.set(id, formatAddress(readAddress(address, name, invalidConfig)));
  }
  requireDistinct(peers, name, invalidConfig);
  return peers;
}

/** Fills in the defaults of a configuration and validates it. @throws PlacementConfigInvalid */
export function checkPlacementConfig(config: AnyPlacementConfig): CheckedPlacementConfig {
  const place: CheckedPlace = usesAddresses(config)
    ? readAddressList(config, invalidConfig)
    : { id: readId(config.id, "id", invalidConfig), members: readMembers(config.members, invalidConfig) };
  if (!CLUSTER_ID.test(config.clusterId)) {
    throw new PlacementConfigInvalid(
      `cluster id ${JSON.stringify(config.clusterId)} must be 1 to 64 letters, digits, ".", "_" or "-"`,
    );
  }
  if (typeof config.dataDir !== "string" || config.dataDir === "")
    throw new PlacementConfigInvalid("data folder is empty: name a folder, as in ./data/1");
  if (place.id !== undefined && config.advertise !== undefined)
    requireDialable(config.advertise, "advertise", invalidConfig);
  if (config.advertiseEtcd !== undefined)
    requireDialable(config.advertiseEtcd, "advertiseEtcd", invalidConfig);
  if (config.name !== undefined && !MEMBER_NAME.test(config.name)) {
    throw invalidConfig(`name ${JSON.stringify(config.name)} must be ${MEMBER_NAME_RULE}`);
  }
  if (place.id !== undefined && needsMembers(config)) checkMembers(place.id, place.members, invalidConfig);
  if (config.autoCompaction !== undefined) checkAutoCompaction(config.autoCompaction);
  const { console = "on", watchProgressIntervalMs = DEFAULT_WATCH_PROGRESS_INTERVAL_MS } = config;
  requireInteger("watchProgressIntervalMs", watchProgressIntervalMs, OPTION_RANGES.watchProgressIntervalMs);
  if (!CONSOLE_MODES.includes(console)) {
    throw invalidConfig(`console is ${JSON.stringify(console)}: give ${CONSOLE_MODES.join(", ")}`);
  }
  const { id: _id, members: _members, ...settings } = plainOptions(config, CONFIG_NAMES);
  return {
    ...settings,
    ...place,
    listen: readAddress(config.listen, "listen", invalidConfig),
    http: config.http === undefined ? undefined : readAddress(config.http, "http", invalidConfig),
    etcd: config.etcd === undefined ? undefined : readEtcdAddress(config.etcd),
    probes: config.probes === undefined ? undefined : readAddress(config.probes, "probes", invalidConfig),
    console,
    limits: checkLimits({
      ...DEFAULT_PLACEMENT_LIMITS,
      ...(config.autoCompaction && WITH_AUTO_COMPACTION),
      ...defined(config.limits ?? {}, Object.keys(DEFAULT_PLACEMENT_LIMITS)),
    }),
  };
}

function readEtcdAddress(given: AddressOption): HostAndPort {
  return typeof given === "string" ? parseEtcdAddress(given) : readAddress(given, "etcd", invalidConfig);
}

/** Parses `host:port`, or a host alone with etcd's default port. @throws PlacementConfigInvalid */
export function parseEtcdAddress(text: string): HostAndPort {
  const isHost = !text.includes(":") || text.endsWith("]");
  return readAddress(isHost ? `${text}:${ETCD_PORT}` : text, "etcd", invalidConfig);
}

function checkLimits(limits: PlacementLimits): PlacementLimits {
  for (const name of ["maxValueBytes", "defaultDeadlineMs", "historyRevisions", "historyBytes"] as const)
    requireInteger(name, limits[name], OPTION_RANGES[name]);
  return limits;
}

function checkAutoCompaction(given: AutoCompaction): void {
  if ("retentionMs" in given) {
    const { retentionMs } = given;
    requireInteger("autoCompaction.retentionMs", retentionMs, RETENTION_MS);
  } else {
    requireInteger(
      "autoCompaction.retentionRevisions",
      given.retentionRevisions,
      OPTION_RANGES.historyRevisions,
    );
  }
}

function requireInteger(name: string, value: number, { min, max }: Omit<IntegerRange, "byDefault">): void {
  if (Number.isSafeInteger(value) && value >= min && value <= max) return;
  throw new PlacementConfigInvalid(`${name} must be an integer from ${min} to ${max}, got ${shown(value)}`);
}
