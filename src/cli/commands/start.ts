// `placement-center start`: runs one node in this process until it is stopped.

import { Command, Option } from "commander";
import {
  checkPlacementConfig,
  type PlacementConfig,
  PlacementConfigInvalid,
} from "../../placement/config.js";
import { messageOf } from "../../util/thrown.js";
import { jsonOption } from "../arguments.js";
import { readAutoCompaction } from "../config/auto-compaction.js";
import {
  type ConfiguredSettings,
  gatherSettings,
  requiredSetting,
  settingValue,
} from "../config/configuration.js";
import { explainEtcdFlags, explainEtcdVariables } from "../config/etcd-settings.js";
import { SETTING_KEYS, SETTING_NAMES, SETTINGS, type Setting } from "../config/settings.js";
import { configToJson, configToToml, DEFAULT_ORIGIN } from "../config/show-config.js";
import { CommandError, ExitStatus } from "../exit-status.js";
import type { Output } from "../output.js";
import { describeStartFailure } from "../processes/start-failure.js";

const CLIENT_FILES = [SETTINGS.tlsCert, SETTINGS.tlsKey, SETTINGS.tlsCa];
const PEER_FILES = [SETTINGS.tlsPeerCert, SETTINGS.tlsPeerKey, SETTINGS.tlsPeerCa];

export function startCommand(output: Output): Command {
  const command = new Command("start")
    .summary("run one node")
    .description(
      "Run one node until Ctrl-C or SIGTERM. SIGHUP reloads certificates and tokens; in a terminal, the node exits " +
        "when the terminal closes. Logs go to standard output: as readable lines in a terminal, and as JSON elsewhere " +
        "or with --json.\n" +
        "To create a cluster, give each initial node the same --members. To join a running cluster, use --join here " +
        "and `member add` there.\n" +
        "Every setting can also be given in the TOML file of --config, as its flag without the dashes, or in the " +
        "environment: --tick-ms is PLACEMENT_TICK_MS. Flags override the environment, which overrides the file.",
    )
    .option("--config <file>", "read settings from a TOML file (PLACEMENT_CONFIG)")
    .option("--check-config", "print the effective settings, each with its origin, and exit");
  for (const name of SETTING_NAMES) command.addOption(toOption(SETTINGS[name]));
  command.addOption(jsonOption());
  command.action(async () => {
    const { config, checkConfig, json } = command.opts<{
      config?: string;
      checkConfig?: boolean;
      json?: boolean;
    }>();
    for (const line of explainEtcdVariables(process.env, SETTING_KEYS)) output.note(`warning: ${line}`);
    const given = gatherSettings(config, process.env, flagsOf(command));
    const placement = toPlacementConfig(given);
    warnOfClientFiles(given, output);
    const logLevel = requiredSetting(given, SETTINGS.logLevel);
    if (checkConfig === true) {
      const shown = withDerivedDefaults(given, placement);
      for (const line of json === true ? [configToJson(shown)] : configToToml(shown)) output.line(line);
      await checkStart(placement, output);
      return;
    }
    // The server and its dependencies are slow to load, so they are imported on demand.
    const { runNode } = await import("../run-node.js");
    await runNode(placement, logLevel, json === true);
  });
  return command;
}

/**
 * Rejects etcd's flags.
 * @throws CommandError that lists the replacement for each of them, so that one run translates a whole command line
 */
export function rejectEtcdFlags(args: readonly string[]): void {
  const lines = explainEtcdFlags(args, SETTING_KEYS);
  if (lines.length > 0) throw usage(lines.join("\n"));
}

/** Adds the defaults that depend on other settings, as the node computes them. */
function withDerivedDefaults(given: ConfiguredSettings, config: PlacementConfig): ConfiguredSettings {
  const { historyRevisions, historyBytes } = checkPlacementConfig(config).limits;
  return new Map([
    [SETTINGS.historyRevisions.key, { text: String(historyRevisions), origin: DEFAULT_ORIGIN }],
    [SETTINGS.historyBytes.key, { text: String(historyBytes), origin: DEFAULT_ORIGIN }],
    ...given,
  ]);
}

/**
 * Runs the startup checks that need neither the node's addresses nor its data folder.
 * @throws CommandError that starting the node would throw
 */
async function checkStart(config: PlacementConfig, output: Output): Promise<void> {
  const { findPlacementProblems } = await import("../../placement/server.js");
  for (const problem of await findPlacementProblems(config)) {
    // A missing or unreadable file may be available on another machine or to another user.
    if (!isFileOutOfReach(problem)) throw describeStartFailure(problem);
    output.note(`warning: a node would not start here: ${messageOf(problem)}`);
  }
}

function isFileOutOfReach(problem: unknown): boolean {
  const cause = problem instanceof Error ? problem.cause : undefined;
  return cause instanceof Error && "code" in cause && (cause.code === "ENOENT" || cause.code === "EACCES");
}

function toOption(setting: Setting<unknown>): Option {
  const {
    key,
    valueName: takes,
    description: describe,
    defaultText: fallback,
    whenAbsent: without,
  } = setting;
  const otherwise = without === "required" ? "" : ` (default: ${fallback ?? without})`;
  const description = `${describe.replaceAll("`", "")}${takes === undefined ? "" : otherwise.replaceAll("`", "")}`;
  const value = takes === undefined ? "[true|false]" : `<${takes}>`;
  return new Option(`--${key} ${value}`, description).argParser((text: string) => {
    // Validate now, so that the error names the flag. Keep the text, as for values from the file and the environment.
    setting.parse(text);
    return text;
  });
}

function flagsOf(command: Command): Map<string, string> {
  const flags = new Map<string, string>();
  for (const option of command.options) {
    const value: unknown = command.getOptionValue(option.attributeName());
    const key = option.long?.slice(2) ?? "";
    if (SETTING_KEYS.includes(key) && value !== undefined) flags.set(key, String(value));
  }
  return flags;
}

/** @throws CommandError with exit status 2 if the settings are invalid */
function toPlacementConfig(given: ConfiguredSettings): PlacementConfig {
  const config = readPlacementConfig(given);
  requireOneBeginning(given);
  const { afterEntries, keepEntries } = config.compaction;
  if (keepEntries >= afterEntries) {
    throw usage(
      `compact-keep-entries (${keepEntries}) must be lower than compact-after-entries (${afterEntries})`,
    );
  }
  try {
    checkPlacementConfig(config);
  } catch (error) {
    if (error instanceof PlacementConfigInvalid) throw usage(error.message);
    throw error;
  }
  return config;
}

/** Requires exactly one of `members` and `join`: a node either bootstraps a cluster or joins one. */
function requireOneBeginning(given: ConfiguredSettings): void {
  const hasMembers = settingValue(given, SETTINGS.members) !== undefined;
  const joins = settingValue(given, SETTINGS.join) === true;
  if (hasMembers && joins) {
    const [from, other] = [originOf(given, SETTINGS.members.key), originOf(given, SETTINGS.join.key)];
    throw usage(
      `members (${from}) cannot be used with join (${other}): a node either creates a cluster or joins one`,
    );
  }
  if (!hasMembers && !joins) {
    throw usage(
      "give --members with the members of a new cluster, or --join to wait until a cluster adds this node",
    );
  }
}

function readPlacementConfig(given: ConfiguredSettings) {
  return {
    id: requiredSetting(given, SETTINGS.id),
    name: settingValue(given, SETTINGS.name),
    clusterId: requiredSetting(given, SETTINGS.clusterId),
    dataDir: requiredSetting(given, SETTINGS.data),
    listen: requiredSetting(given, SETTINGS.listen),
    http: settingValue(given, SETTINGS.http),
    console: requiredSetting(given, SETTINGS.console),
    etcd: settingValue(given, SETTINGS.etcd),
    advertiseEtcd: settingValue(given, SETTINGS.advertiseEtcd),
    probes: settingValue(given, SETTINGS.probes),
    advertise: settingValue(given, SETTINGS.advertise),
    members: settingValue(given, SETTINGS.members),
    tls: tlsOf(given),
    insecurePeers: settingValue(given, SETTINGS.insecurePeers),
    access: {
      tokensFile: settingValue(given, SETTINGS.tokens),
      peerTokenFile: settingValue(given, SETTINGS.peerTokenFile),
      anonymous: settingValue(given, SETTINGS.anonymous),
    },
    tickIntervalMs: requiredSetting(given, SETTINGS.tickMs),
    fastFailover: settingValue(given, SETTINGS.fastFailover),
    comparison: { mode: requiredSetting(given, SETTINGS.stateComparison) },
    leaseReads: settingValue(given, SETTINGS.leaseReads),
    forwarding: requiredSetting(given, SETTINGS.forwarding),
    limits: {
      maxValueBytes: requiredSetting(given, SETTINGS.maxValueBytes),
      defaultDeadlineMs: requiredSetting(given, SETTINGS.defaultDeadlineMs),
      // Their defaults depend on whether the store is compacted automatically.
      ...(given.has(SETTINGS.historyRevisions.key) && {
        historyRevisions: requiredSetting(given, SETTINGS.historyRevisions),
      }),
      ...(given.has(SETTINGS.historyBytes.key) && {
        historyBytes: requiredSetting(given, SETTINGS.historyBytes),
      }),
    },
    etcdMetrics: requiredSetting(given, SETTINGS.etcdMetrics),
    watchProgressIntervalMs: requiredSetting(given, SETTINGS.watchProgressIntervalMs),
    autoCompaction: readAutoCompaction(
      requiredSetting(given, SETTINGS.autoCompactionMode),
      requiredSetting(given, SETTINGS.autoCompactionRetention),
    ),
    compaction: {
      afterEntries: requiredSetting(given, SETTINGS.compactAfterEntries),
      keepEntries: requiredSetting(given, SETTINGS.compactKeepEntries),
    },
    space: {
      quotaBytes: requiredSetting(given, SETTINGS.logQuotaBytes),
      minFreeBytes: requiredSetting(given, SETTINGS.minFreeBytes),
    },
  } satisfies PlacementConfig;
}

/**
 * Warns if the environment overrides a TLS file of the configuration. Client commands read the same variables, so they may be
 * meant for the user's own certificate.
 */
function warnOfClientFiles(given: ConfiguredSettings, output: Output): void {
  for (const { key } of CLIENT_FILES) {
    const { text, origin, inPlaceOf } = given.get(key) ?? {};
    if (inPlaceOf === undefined) continue;
    output.note(`warning: ${key} is ${text} (from ${origin}), which overrides ${inPlaceOf}`);
  }
}

function tlsOf(given: ConfiguredSettings): PlacementConfig["tls"] {
  const certFile = settingValue(given, SETTINGS.tlsCert);
  const keyFile = settingValue(given, SETTINGS.tlsKey);
  const caFile = settingValue(given, SETTINGS.tlsCa);
  const peerNames = settingValue(given, SETTINGS.tlsPeerNames);
  const optionalClientCertificates = settingValue(given, SETTINGS.tlsOptionalClientCerts);
  const certificateUsers = settingValue(given, SETTINGS.tlsCertUsers);
  if (certFile !== undefined && keyFile !== undefined) {
    const peer = peerTlsOf(given);
    return { certFile, keyFile, caFile, peer, peerNames, optionalClientCertificates, certificateUsers };
  }
  const dependent = [
    ...PEER_FILES,
    SETTINGS.tlsPeerNames,
    ...(certificateUsers ? [SETTINGS.tlsCertUsers] : []),
  ];
  const found = [...CLIENT_FILES, ...dependent].flatMap(({ key }) => {
    const { origin } = given.get(key) ?? {};
    return origin === undefined ? [] : [`${key} (${origin})`];
  });
  if (found.length === 0) return undefined;
  throw usage(
    `TLS requires both tls-cert and tls-key, and tls-ca and tls-peer-names require TLS: found only ${found.join(", ")}`,
  );
}

/** @throws CommandError if only some of the three files are given */
function peerTlsOf(given: ConfiguredSettings): NonNullable<PlacementConfig["tls"]>["peer"] {
  if (!PEER_FILES.some(({ key }) => given.has(key))) return undefined;
  return {
    certFile: requiredSetting(given, SETTINGS.tlsPeerCert),
    keyFile: requiredSetting(given, SETTINGS.tlsPeerKey),
    caFile: requiredSetting(given, SETTINGS.tlsPeerCa),
  };
}

function originOf(given: ConfiguredSettings, key: string): string {
  return given.get(key)?.origin ?? "default";
}

function usage(message: string): CommandError {
  return new CommandError(ExitStatus.usage, message);
}
