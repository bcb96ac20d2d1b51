// Defines each node setting once. The file key, the environment variable and the flag derive from the same name and share one
// parser.

import { InvalidArgumentError } from "commander";
import { CONSOLE_MODES, type ConsoleMode } from "../../embed/http/console-files.js";
import {
  COMPARISON_MODES,
  type ComparisonSettings,
  DEFAULT_COMPARISON,
} from "../../node/comparison/options.js";
import { DEFAULT_COMPACTION, DEFAULT_TICK_INTERVAL_MS } from "../../node/options.js";
import {
  DEFAULT_PLACEMENT_LIMITS,
  DEFAULT_WATCH_PROGRESS_INTERVAL_MS,
  MAX_HISTORY_BYTES,
  MAX_HISTORY_REVISIONS,
  MAX_WATCH_PROGRESS_INTERVAL_MS,
  MEMBER_NAME,
  MEMBER_NAME_RULE,
  MIN_WATCH_PROGRESS_INTERVAL_MS,
} from "../../placement/config.js";

import { MAX_VALUE_BYTES } from "../../placement/kv/kv-limits.js";
import { FORWARDING, type Forwarding } from "../../services/leader/forwarding.js";
import { DEFAULT_SPACE_LIMITS } from "../../storage/space-guard.js";
import {
  parseClusterId,
  parseCount,
  parseEtcdHostPort,
  parseHostPort,
  parseMembers,
  parseNodeId,
} from "../arguments.js";
import { parseCompactionMode, parseRetention } from "./auto-compaction.js";

export interface Setting<Value> {
  /** The key in the configuration file, and the name of the flag. */
  readonly key: string;
  /** The placeholder for the flag's value, such as `host:port`. Absent for a boolean flag. */
  readonly valueName?: string;
  readonly description: string;
  /** The default value, as text. */
  readonly defaultText?: string;
  /** Describes the behaviour without a value, if there is no `defaultText`. */
  readonly whenAbsent?: string;
  /** @throws InvalidArgumentError that describes the valid values */
  readonly parse: (text: string) => Value;
}

export const LOG_LEVELS = ["debug", "info", "warn", "error"] as const;
export type LogLevel = (typeof LOG_LEVELS)[number];

const MAX_TICK_MS = 60_000;
const MAX_DEADLINE_MS = 60_000;
const MIB = 1024 ** 2;
const MAX_QUOTA_BYTES = 1024 ** 4;
const MAX_LOG_ENTRIES = 1_000_000_000;

export const SETTINGS = {
  id: setting({
    key: "id",
    valueName: "number",
    description: "the id of this node; no other node of the cluster may ever use it",
    whenAbsent: "required",
    parse: parseNodeId,
  }),
  clusterId: setting({
    key: "cluster-id",
    valueName: "name",
    description: "nodes with another cluster id are rejected; 1 to 64 letters, digits, . _ -",
    whenAbsent: "required",
    parse: parseClusterId,
  }),
  data: setting({
    key: "data",
    valueName: "folder",
    description: "the data folder, which only this node may use",
    whenAbsent: "required",
    parse: parseFolder,
  }),
  listen: setting({
    key: "listen",
    valueName: "host:port",
    description: "gRPC and Connect over HTTP/2, for peers and clients",
    defaultText: "127.0.0.1:7001",
    parse: parseHostPort,
  }),
  http: setting({
    key: "http",
    valueName: "host:port",
    description: "HTTP/1.1: the console for browsers, JSON for curl, pages for probes and Prometheus",
    whenAbsent: "none",
    parse: parseHostPort,
  }),
  console: setting({
    key: "console",
    valueName: "mode",
    description: "the web console at `/` of `http`: on, read-only, or off",
    defaultText: "on",
    parse: parseConsoleMode,
  }),
  etcd: setting({
    key: "etcd",
    valueName: "host:port",
    description:
      "an additional address for clients, which etcd clients find in member lists; the default port is 2379",
    whenAbsent: "none: `listen` serves them",
    parse: parseEtcdHostPort,
  }),
  name: setting({
    key: "name",
    valueName: "name",
    description: "the name of this node in etcd's member lists",
    whenAbsent: "node-ID",
    parse: parseName,
  }),
  advertiseEtcd: setting({
    key: "advertise-etcd",
    valueName: "host:port",
    description: "the address that etcd's member lists give clients for this node; without a port: 2379",
    whenAbsent: "derived from `etcd`, else `advertise`",
    parse: parseEtcdHostPort,
  }),
  probes: setting({
    key: "probes",
    valueName: "host:port",
    description: "plain HTTP, even with TLS, for /livez, /readyz, /health and /version alone",
    whenAbsent: "none",
    parse: parseHostPort,
  }),
  advertise: setting({
    key: "advertise",
    valueName: "host:port",
    description: "the address at which other nodes reach `listen`",
    whenAbsent: "as in `members`, else `listen`, with this machine's name for 0.0.0.0",
    parse: parseHostPort,
  }),
  members: setting({
    key: "members",
    valueName: "id=host:port,...",
    description: "the initial members of a new cluster; ignored once the data folder has data",
    whenAbsent: "none: then `join` is required",
    parse: parseMembers,
  }),
  join: setting({
    key: "join",
    description: "wait to be added to a running cluster, instead of `members`",
    defaultText: "false",
    parse: parseSwitch,
  }),
  tlsCert: setting({
    key: "tls-cert",
    valueName: "file",
    description:
      "PEM: the certificate of this node with its chain; reloaded when it changes. Requires `tls-key`",
    whenAbsent: "none: no TLS",
    parse: parseFile,
  }),
  tlsKey: setting({
    key: "tls-key",
    valueName: "file",
    description: "PEM: the key of `tls-cert`",
    whenAbsent: "none: no TLS",
    parse: parseFile,
  }),
  tlsCa: setting({
    key: "tls-ca",
    valueName: "file",
    description:
      "PEM: the CA that signs the certificates of peers and clients; connections without such a certificate are refused",
    whenAbsent: "none: clients need no certificate",
    parse: parseFile,
  }),
  tlsPeerCert: setting({
    key: "tls-peer-cert",
    valueName: "file",
    description:
      "PEM: a separate certificate for `listen` and for connections to other nodes; requires `tls-peer-key` and `tls-peer-ca`",
    whenAbsent: "`tls-cert`",
    parse: parseFile,
  }),
  tlsPeerKey: setting({
    key: "tls-peer-key",
    valueName: "file",
    description: "PEM: the key of `tls-peer-cert`",
    whenAbsent: "`tls-key`",
    parse: parseFile,
  }),
  tlsPeerCa: setting({
    key: "tls-peer-ca",
    valueName: "file",
    description: "PEM: the CA that signs the certificates of nodes; `listen` accepts no others",
    whenAbsent: "`tls-ca`",
    parse: parseFile,
  }),
  tlsPeerNames: setting({
    key: "tls-peer-names",
    valueName: "name,...",
    description: "a peer's certificate must contain one of these names",
    whenAbsent: "any name",
    parse: parseNames,
  }),
  tlsOptionalClientCerts: setting({
    key: "tls-optional-client-certs",
    description: "with `tls-ca`, accept clients without a certificate: they authenticate by their tokens",
    defaultText: "false",
    parse: parseSwitch,
  }),
  tlsCertUsers: setting({
    key: "tls-cert-users",
    description:
      "the common name of a client's certificate is its user, as in etcd; requires `tls-ca`, and `tls-peer-names` or `tls-peer-ca`",
    defaultText: "false",
    parse: parseSwitch,
  }),
  insecurePeers: setting({
    key: "insecure-peers",
    description:
      "accept connections from other machines without TLS: the network is trusted; without `tokens`, every machine on it has full access",
    defaultText: "false",
    parse: parseSwitch,
  }),
  tokens: setting({
    key: "tokens",
    valueName: "file",
    description: "TOML: the access tokens and their roles; reloaded when it changes",
    whenAbsent: "none: callers on this machine, or with a certificate, have full access",
    parse: parseFile,
  }),
  peerTokenFile: setting({
    key: "peer-token-file",
    valueName: "file",
    description:
      "file with the token by which this node authenticates to the others; required with `tokens` but without `tls-ca`",
    whenAbsent: "none",
    parse: parseFile,
  }),
  anonymous: setting({
    key: "anonymous",
    description: "callers without a token or certificate have full access, from any machine",
    defaultText: "false",
    parse: parseSwitch,
  }),
  tickMs: setting({
    key: "tick-ms",
    valueName: "milliseconds",
    description: "the duration of a tick; ten to fifteen ticks without a leader start an election",
    defaultText: String(DEFAULT_TICK_INTERVAL_MS),
    parse: (text) => parseCount(text, 1, MAX_TICK_MS),
  }),
  maxValueBytes: setting({
    key: "max-value-bytes",
    valueName: "bytes",
    description: `larger values are rejected; at most ${MAX_VALUE_BYTES}; gRPC clients accept messages of 4 MiB by default`,
    defaultText: String(DEFAULT_PLACEMENT_LIMITS.maxValueBytes),
    parse: (text) => parseCount(text, 1, MAX_VALUE_BYTES),
  }),
  leaseReads: setting({
    key: "lease-reads",
    description:
      "let the leader serve `leaderLease` reads and those of etcd's API from its lease, without a round trip to the followers; must be the same on every node",
    defaultText: "false",
    parse: parseSwitch,
  }),
  fastFailover: setting({
    key: "fast-failover",
    description:
      "elect a new leader immediately when the leader's process has exited, without waiting for the election timeout",
    defaultText: "true",
    parse: parseSwitch,
  }),
  stateComparison: setting({
    key: "state-comparison",
    valueName: "mode",
    description:
      "what a node does when its data differs from that of the majority: quarantine (stop serving), report (keep serving), or off (never compare)",
    defaultText: DEFAULT_COMPARISON.mode,
    parse: parseComparisonMode,
  }),
  forwarding: setting({
    key: "forwarding",
    valueName: "way",
    description:
      "how a follower handles writes and linearizable reads: forward them to the leader, or refuse them and name the leader",
    defaultText: "forward",
    parse: parseForwarding,
  }),
  defaultDeadlineMs: setting({
    key: "default-deadline-ms",
    valueName: "milliseconds",
    description: "the deadline for calls that do not set one",
    defaultText: String(DEFAULT_PLACEMENT_LIMITS.defaultDeadlineMs),
    parse: (text) => parseCount(text, 1, MAX_DEADLINE_MS),
  }),
  historyRevisions: setting({
    key: "history-revisions",
    valueName: "count",
    description:
      "the maximum number of revisions that a node keeps for watches and historical reads; no limit by default if " +
      "`auto-compaction-retention` is set",
    defaultText: String(DEFAULT_PLACEMENT_LIMITS.historyRevisions),
    parse: (text) => parseCount(text, 1, MAX_HISTORY_REVISIONS),
  }),
  historyBytes: setting({
    key: "history-bytes",
    valueName: "bytes",
    description:
      "the maximum size of these revisions on disk; no limit by default if `auto-compaction-retention` is set",
    defaultText: String(DEFAULT_PLACEMENT_LIMITS.historyBytes),
    parse: (text) => parseCount(text, 1, MAX_HISTORY_BYTES),
  }),
  etcdMetrics: setting({
    key: "etcd-metrics",
    description:
      "add the `etcd_*` and `grpc_server_*` series that etcd's alerts and dashboards use to /metrics",
    defaultText: "false",
    parse: parseSwitch,
  }),
  watchProgressIntervalMs: setting({
    key: "watch-progress-interval-ms",
    valueName: "milliseconds",
    description: "how often an idle watch of etcd's API gets the progress notifications that it asked for",
    defaultText: String(DEFAULT_WATCH_PROGRESS_INTERVAL_MS),
    parse: (text) => parseCount(text, MIN_WATCH_PROGRESS_INTERVAL_MS, MAX_WATCH_PROGRESS_INTERVAL_MS),
  }),
  autoCompactionRetention: setting({
    key: "auto-compaction-retention",
    valueName: "time",
    description:
      "compact revisions older than this: `90m`, `24h`, or a number of hours; with `auto-compaction-mode` " +
      "`revision`, the number of revisions to keep; with 0, only `history-revisions` and `history-bytes` apply",
    defaultText: "0",
    parse: parseRetention,
  }),
  autoCompactionMode: setting({
    key: "auto-compaction-mode",
    valueName: "mode",
    description: "how to read `auto-compaction-retention`: periodic (a time) or revision (a count)",
    defaultText: "periodic",
    parse: parseCompactionMode,
  }),
  logQuotaBytes: setting({
    key: "log-quota-bytes",
    valueName: "bytes",
    description:
      "the maximum size of the log's data; above it, writes are refused until the log is compacted",
    defaultText: String(DEFAULT_SPACE_LIMITS.quotaBytes),
    parse: (text) => parseCount(text, MIB, MAX_QUOTA_BYTES),
  }),
  minFreeBytes: setting({
    key: "min-free-bytes",
    valueName: "bytes",
    description:
      "writes are refused when the disk has less free space than this, until a quarter more is free; deletes and reads continue",
    defaultText: String(DEFAULT_SPACE_LIMITS.minFreeBytes),
    parse: (text) => parseCount(text, DEFAULT_SPACE_LIMITS.reserveBytes, MAX_QUOTA_BYTES),
  }),
  compactAfterEntries: setting({
    key: "compact-after-entries",
    valueName: "count",
    description:
      "the log is compacted when this many of its entries are applied and on disk, or when it fills half its quota",
    defaultText: String(DEFAULT_COMPACTION.afterEntries),
    parse: (text) => parseCount(text, 1, MAX_LOG_ENTRIES),
  }),
  compactKeepEntries: setting({
    key: "compact-keep-entries",
    valueName: "count",
    description: "entries to keep for nodes that lag slightly; must be lower than `compact-after-entries`",
    defaultText: String(DEFAULT_COMPACTION.keepEntries),
    parse: (text) => parseCount(text, 0, MAX_LOG_ENTRIES),
  }),
  logLevel: setting({
    key: "log-level",
    valueName: "level",
    description: `the log level: ${LOG_LEVELS.join(", ")}; \`placement-center log-level\` changes it while the node runs`,
    defaultText: "info",
    parse: parseLogLevel,
  }),
};

export type SettingName = keyof typeof SETTINGS;

export const SETTING_NAMES = Object.keys(SETTINGS).filter(isSettingName);
export const SETTING_KEYS: readonly string[] = SETTING_NAMES.map((name) => SETTINGS[name].key);

function isSettingName(name: string): name is SettingName {
  return name in SETTINGS;
}

/** Returns the environment variable for a setting, such as `PLACEMENT_TICK_MS` for `tick-ms`. */
export function environmentName(key: string): string {
  return `PLACEMENT_${key.replaceAll("-", "_").toUpperCase()}`;
}

export function parseLogLevel(text: string): LogLevel {
  const level = LOG_LEVELS.find((known) => known === text);
  if (level === undefined) throw new InvalidArgumentError(`Allowed choices are ${LOG_LEVELS.join(", ")}.`);
  return level;
}

function parseFolder(text: string): string {
  if (text === "") throw new InvalidArgumentError("Name a folder, as in ./data/1.");
  return text;
}

function parseName(text: string): string {
  if (!MEMBER_NAME.test(text)) throw new InvalidArgumentError(`It must be ${MEMBER_NAME_RULE}.`);
  return text;
}

function parseFile(text: string): string {
  if (text === "") throw new InvalidArgumentError("Name a file.");
  return text;
}

function parseNames(text: string): readonly string[] {
  const names = text.split(",").map((name) => name.trim());
  if (names.includes("")) throw new InvalidArgumentError("Separate the names with commas.");
  return names;
}

function parseSwitch(text: string): boolean {
  if (text === "true") return true;
  if (text === "false") return false;
  throw new InvalidArgumentError("It must be true or false.");
}

function parseForwarding(text: string): Forwarding {
  const forwarding = FORWARDING.find((way) => way === text);
  if (forwarding === undefined) throw new InvalidArgumentError("It must be forward or refuse.");
  return forwarding;
}

function parseComparisonMode(text: string): ComparisonSettings["mode"] {
  const mode = COMPARISON_MODES.find((known) => known === text);
  if (mode === undefined) throw new InvalidArgumentError("It must be quarantine, report or off.");
  return mode;
}

function parseConsoleMode(text: string): ConsoleMode {
  const mode = CONSOLE_MODES.find((known) => known === text);
  if (mode === undefined) throw new InvalidArgumentError("It must be on, read-only or off.");
  return mode;
}

function setting<Value>(described: Setting<Value>): Setting<Value> {
  return described;
}
