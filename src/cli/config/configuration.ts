// Merges a node's settings and tracks the origin of each value. Flags override the environment, which overrides the file.

import { InvalidArgumentError } from "commander";
import { parse, TomlError } from "smol-toml";
import { readTextFileSync, TextInvalid } from "../../server/files/text-file.js";
import { closestWord } from "../../util/suggestion.js";
import { messageOf } from "../../util/thrown.js";
import {
  DEADLINE_VARIABLE,
  LOCK_KEY_VARIABLE,
  LOCK_REVISION_VARIABLE,
  TOKEN_FILE_VARIABLE,
  TOKEN_VARIABLE,
} from "../arguments.js";
import { usage } from "../exit-status.js";
import { etcdAdvice } from "./etcd-settings.js";
import type { Setting } from "./setting.js";
import { environmentName, SETTING_KEYS, SETTINGS } from "./settings.js";

/** The text of a setting and its origin. */
export interface ConfiguredValue {
  readonly text: string;
  /** The flag, variable or file that set the value, such as `--listen`, `PLACEMENT_LISTEN` or `node.toml`. */
  readonly origin: string;
  /** The path of the configuration file, if this value overrides a different one in it. */
  readonly inPlaceOf?: string;
}

/** The configured values, by setting key. */
export type ConfiguredSettings = ReadonlyMap<string, ConfiguredValue>;

/** The variable that names the file when `--config` does not. */
export const CONFIG_VARIABLE = "PLACEMENT_CONFIG";
/** Variables that are not node settings, but that commands read or set. */
export const OTHER_VARIABLES: readonly string[] = [
  CONFIG_VARIABLE,
  "PLACEMENT_ENDPOINTS",
  DEADLINE_VARIABLE,
  TOKEN_VARIABLE,
  TOKEN_FILE_VARIABLE,
  LOCK_KEY_VARIABLE,
  LOCK_REVISION_VARIABLE,
];
const PREFIX = "PLACEMENT_";
/** Kubernetes sets these variables in every container for every service, whatever its name. */
const SET_BY_KUBERNETES = /_(SERVICE_(HOST|PORT(_\w+)?)|PORT(_\d+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?)?)$/;
const MAX_FILE_BYTES = 1024 * 1024;

/**
 * Merges the settings from the file, the environment and the flags.
 * @param flags the text of each setting that was given as a flag, by key
 * @throws CommandError if the file cannot be read or a name is unknown; the message suggests the closest known name
 */
export function gatherSettings(
  file: string | undefined,
  environment: NodeJS.ProcessEnv,
  flags: ReadonlyMap<string, string>,
): ConfiguredSettings {
  const given = new Map<string, ConfiguredValue>();
  const path = file ?? (environment[CONFIG_VARIABLE] || undefined);
  if (path !== undefined) for (const [key, found] of readFile(path)) given.set(key, found);
  for (const [key, found] of readEnvironment(environment)) {
    const inFile = given.get(key);
    const isOther = inFile !== undefined && inFile.text !== found.text;
    given.set(key, isOther ? { ...found, inPlaceOf: inFile.origin } : found);
  }
  for (const [key, text] of flags) given.set(key, { text, origin: `--${key}` });
  return given;
}

/**
 * Returns the value of a setting, or its default.
 * @throws CommandError that names the origin of a malformed value
 */
export function settingValue<Value>(given: ConfiguredSettings, setting: Setting<Value>): Value | undefined {
  const found = given.get(setting.key);
  const text = found?.text ?? setting.defaultText;
  if (text === undefined) return undefined;
  try {
    return setting.parse(text);
  } catch (error) {
    if (!(error instanceof InvalidArgumentError)) throw error;
    const { origin = "default" } = found ?? {};
    throw usage(`${origin}: ${setting.key} ${JSON.stringify(text)} is invalid. ${error.message}`);
  }
}

/**
 * Returns the value of a setting that must be present.
 * @throws CommandError that names all three places where it can be set
 */
export function requiredSetting<Value>(given: ConfiguredSettings, setting: Setting<Value>): Value {
  const value = settingValue(given, setting);
  if (value !== undefined) return value;
  const { key, description: describe } = setting;
  throw usage(
    `${key} is missing (${describe}): give --${key}, or ${environmentName(key)} in the environment, or ${key} in the file of --config`,
  );
}

/** Returns the environment without node settings, for child processes that are configured by flags alone. */
export function withoutSettings(environment: NodeJS.ProcessEnv): NodeJS.ProcessEnv {
  const settings = new Set([CONFIG_VARIABLE, ...SETTING_KEYS.map(environmentName)]);
  return Object.fromEntries(Object.entries(environment).filter(([name]) => !settings.has(name)));
}

function readFile(path: string): Map<string, ConfiguredValue> {
  const given = new Map<string, ConfiguredValue>();
  for (const [key, value] of Object.entries(parseFile(path))) {
    if (!SETTING_KEYS.includes(key)) throw usage(`${path}: ${explainUnknownKey(key)}`);
    given.set(key, { text: toText(path, key, value), origin: path });
  }
  return given;
}

function explainUnknownKey(key: string): string {
  const replacement = etcdAdvice(key);
  if (replacement !== undefined) return `${JSON.stringify(key)} is a setting of etcd: ${replacement}`;
  return `unknown key ${JSON.stringify(key)}: ${adviceFor(closestWord(key, SETTING_KEYS), SETTING_KEYS)}`;
}

function parseFile(path: string): object {
  let text: string;
  try {
    text = readTextFileSync(path, { isToml: true });
  } catch (error) {
    if (error instanceof TextInvalid) throw usage(error.message);
    throw usage(`the configuration file ${path} cannot be read: ${messageOf(error)}`);
  }
  if (text.length > MAX_FILE_BYTES)
    throw usage(`${path} is not a configuration file: it has ${text.length} bytes`);
  try {
    return parse(text, { integersAsBigInt: true });
  } catch (error) {
    if (!(error instanceof TomlError)) throw error;
    const [problem = "it is not valid TOML"] = error.message.split("\n");
    throw usage(`${path}, line ${error.line}, column ${error.column}: ${problem}`);
  }
}

/** Only the members may be a table: `members = { 1 = "host:port" }`. */
function toText(path: string, key: string, value: unknown): string {
  if (typeof value === "string") return value;
  if (typeof value === "bigint" || typeof value === "boolean" || typeof value === "number")
    return String(value);
  if (key === SETTINGS.members.key && isTable(value)) {
    const members = Object.entries(value);
    if (members.every(([, address]) => typeof address === "string")) {
      return members.map(([id, address]) => `${id}=${String(address)}`).join(",");
    }
  }
  throw usage(`${path}: ${key} must be a string, a number, true or false`);
}

function isTable(value: unknown): value is object {
  return typeof value === "object" && value !== null && !Array.isArray(value) && !(value instanceof Date);
}

function readEnvironment(environment: NodeJS.ProcessEnv): Map<string, ConfiguredValue> {
  const [unknown] = unknownVariables(environment);
  if (unknown !== undefined) throw usage(unknown.problem);
  return new Map(
    SETTING_KEYS.flatMap((key) => {
      const variable = environmentName(key);
      const { [variable]: text = "" } = environment;
      return text === "" ? [] : [[key, { text, origin: variable }]];
    }),
  );
}

export interface UnknownVariable {
  readonly problem: string;
  /** True if a known variable has a similar name. Otherwise the variable may belong to another program. */
  readonly isMisspelt: boolean;
}

export function unknownVariables(environment: NodeJS.ProcessEnv): UnknownVariable[] {
  const known = [...SETTING_KEYS.map(environmentName), ...OTHER_VARIABLES];
  return Object.entries(environment).flatMap(([name, text = ""]) => {
    // Many tools use an empty value to mean "not set".
    if (!name.startsWith(PREFIX) || text === "") return [];
    if (known.includes(name) || SET_BY_KUBERNETES.test(name)) return [];
    const nearest = closestWord(
      name.slice(PREFIX.length),
      known.map((other) => other.slice(PREFIX.length)),
    );
    const advice = adviceFor(nearest && `${PREFIX}${nearest}`, known);
    return [
      {
        problem: `unknown variable ${name} in the environment: ${advice}`,
        isMisspelt: nearest !== undefined,
      },
    ];
  });
}

function adviceFor(nearest: string | undefined, known: readonly string[]): string {
  return nearest === undefined ? `valid names are ${known.join(", ")}` : `did you mean ${nearest}?`;
}
