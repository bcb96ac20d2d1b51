// Formats the effective configuration. The TOML output is itself a valid configuration file.

import { toJsonLine } from "../output.js";
import type { ConfiguredSettings } from "./configuration.js";
import { SETTING_NAMES, SETTINGS } from "./settings.js";

const MAX_TOML_INTEGER = 2n ** 63n - 1n;
export const DEFAULT_ORIGIN = "default";

/** Formats the settings as TOML, each followed by its origin. Settings without a value are commented out. */
export function configToToml(given: ConfiguredSettings): string[] {
  const lines = SETTING_NAMES.map((name) => {
    const { key, defaultText: fallback, whenAbsent: without = "none", hasDerivedDefault } = SETTINGS[name];
    const found = given.get(key);
    const text = found?.text ?? fallback;
    if (text === undefined) return { line: `# ${key}`, origin: without };
    const origin = found?.origin ?? DEFAULT_ORIGIN;
    // In a reused file, the value would no longer follow the settings that it is derived from.
    const comment = hasDerivedDefault && origin === DEFAULT_ORIGIN ? "# " : "";
    return { line: `${comment}${key} = ${toTomlValue(text)}`, origin };
  });
  const width = Math.max(...lines.map(({ line }) => line.length));
  return lines.map(({ line, origin }) => `${line.padEnd(width)}  # ${origin}`);
}

export function configToJson(given: ConfiguredSettings): string {
  const settings = SETTING_NAMES.map((name) => {
    const { key, defaultText: fallback = null } = SETTINGS[name];
    const found = given.get(key);
    return [key, { value: found?.text ?? fallback, origin: found?.origin ?? DEFAULT_ORIGIN }];
  });
  return toJsonLine(Object.fromEntries(settings));
}

function toTomlValue(text: string): string {
  if (text === "true" || text === "false") return text;
  const isNumber = /^(0|[1-9]\d{0,18})$/.test(text) && BigInt(text) <= MAX_TOML_INTEGER;
  return isNumber ? text : JSON.stringify(text);
}
