// Turns the settings into a node's configuration, and checks the rules that involve several of them.

import { PlacementConfigInvalid } from "../../client/endpoints.js";
import { type AnyPlacementConfig, checkPlacementConfig, type PlacementConfig } from "../../store/config.js";
import { usage } from "../exit-status.js";
import { readAutoCompaction } from "./auto-compaction.js";
import {
  type ConfiguredSettings,
  type ConfiguredValue,
  requiredSetting,
  settingValue,
} from "./configuration.js";
import { REQUIRED, type Setting } from "./setting.js";
import { SETTINGS } from "./settings.js";
import { DEFAULT_ORIGIN } from "./show-config.js";

const ALL: readonly Setting<unknown>[] = Object.values(SETTINGS);
export const CLIENT_FILES = [SETTINGS.tlsCert, SETTINGS.tlsKey, SETTINGS.tlsCa];
const PEER_FILES = [SETTINGS.tlsPeerCert, SETTINGS.tlsPeerKey, SETTINGS.tlsPeerCa];

/** @throws CommandError with exit status 2 if the settings are invalid */
export function toPlacementConfig(given: ConfiguredSettings): AnyPlacementConfig {
  const addresses = settingValue(given, SETTINGS.addresses);
  if (addresses === undefined) requiredSetting(given, SETTINGS.id);
  const settings = readPlacementConfig(given);
  const config = addresses === undefined ? settings : withAddresses(given, settings, addresses);
  if (addresses === undefined) requireOneBeginning(given);
  const afterEntries = requiredSetting(given, SETTINGS.compactAfterEntries);
  const keepEntries = requiredSetting(given, SETTINGS.compactKeepEntries);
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

function withAddresses(
  given: ConfiguredSettings,
  { id: _id, members: _members, ...config }: PlacementConfig,
  addresses: readonly string[],
): AnyPlacementConfig {
  const replaced = [SETTINGS.id, SETTINGS.members, SETTINGS.join].find((setting: Setting<unknown>) =>
    settingValue(given, setting),
  );
  if (replaced !== undefined) {
    throw usage(
      `${replaced.key} (${originOf(given, replaced.key)}) cannot be used with addresses (${originOf(given, SETTINGS.addresses.key)}): ` +
        `remove ${replaced.key}. A data folder keeps its id and its members`,
    );
  }
  return { ...config, addresses, advertise: config.advertise ?? requiredSetting(given, SETTINGS.listen) };
}

/** Requires exactly one of `members` and `join`: a node either bootstraps a cluster or joins one. */
function requireOneBeginning(given: ConfiguredSettings): void {
  const hasMembers = settingValue(given, SETTINGS.members) !== undefined;
  const joins = settingValue(given, SETTINGS.join) === true;
  if (hasMembers && joins) {
    const from = originOf(given, SETTINGS.members.key);
    const other = originOf(given, SETTINGS.join.key);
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

/** Adds the defaults that depend on other settings, as the node computes them. */
export function withDerivedDefaults(
  given: ConfiguredSettings,
  config: AnyPlacementConfig,
): ConfiguredSettings {
  const checked = checkPlacementConfig(config);
  const derived = ALL.filter(({ hasDerivedDefault }) => hasDerivedDefault).map(({ key, option = "" }) => {
    const value = option.split(".").reduce<object>((parent, name) => Reflect.get(parent, name), checked);
    return [key, { text: String(value), origin: DEFAULT_ORIGIN }] as const;
  });
  return new Map<string, ConfiguredValue>([...derived, ...given]);
}

function readPlacementConfig(given: ConfiguredSettings): PlacementConfig {
  let options: object = {};
  for (const setting of ALL) {
    const { key, option, whenAbsent, hasDerivedDefault } = setting;
    if (option === undefined || (hasDerivedDefault && !given.has(key))) continue;
    const value = whenAbsent === REQUIRED ? requiredSetting(given, setting) : settingValue(given, setting);
    if (value !== undefined) options = withValue(options, option.split("."), value);
  }
  // The compiler has checked each setting against the type of its option.
  const config = options as PlacementConfig;
  return {
    ...config,
    tls: usesTls(given) ? config.tls : undefined,
    autoCompaction: readAutoCompaction(
      requiredSetting(given, SETTINGS.autoCompactionMode),
      requiredSetting(given, SETTINGS.autoCompactionRetention),
    ),
  };
}

function withValue(options: object, [name = "", ...rest]: readonly string[], value: unknown): object {
  const inner = rest.length === 0 ? value : withValue(Reflect.get(options, name) ?? {}, rest, value);
  return { ...options, [name]: inner };
}

/** @throws CommandError if a TLS setting lacks one that it requires */
function usesTls(given: ConfiguredSettings): boolean {
  if (given.has(SETTINGS.tlsCert.key) && given.has(SETTINGS.tlsKey.key)) {
    if (PEER_FILES.some(({ key }) => given.has(key)))
      for (const file of PEER_FILES) requiredSetting(given, file);
    return true;
  }
  const dependent = [
    ...PEER_FILES,
    SETTINGS.tlsPeerNames,
    ...(settingValue(given, SETTINGS.tlsCertUsers) ? [SETTINGS.tlsCertUsers] : []),
  ];
  const found = [...CLIENT_FILES, ...dependent].flatMap(({ key }) => {
    const { origin } = given.get(key) ?? {};
    return origin === undefined ? [] : [`${key} (${origin})`];
  });
  if (found.length === 0) return false;
  throw usage(
    `TLS requires both tls-cert and tls-key, and tls-ca and tls-peer-names require TLS: found only ${found.join(", ")}`,
  );
}

function originOf(given: ConfiguredSettings, key: string): string {
  return given.get(key)?.origin ?? DEFAULT_ORIGIN;
}
