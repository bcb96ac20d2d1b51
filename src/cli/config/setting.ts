// What describes a setting, and the kinds of value that settings have.

import { InvalidArgumentError } from "commander";
import type { IntegerRange, PlacementConfig } from "../../store/config.js";
import { parseCount } from "../arguments.js";

interface Kind<Value> {
  /** The placeholder for the flag's value, such as `host:port`. Absent for a boolean flag. */
  readonly valueName?: string;
  /** The default value, as text. */
  readonly defaultText?: string;
  /** @throws InvalidArgumentError that describes the valid values */
  readonly parse: (text: string) => Value;
}

interface Details<Path> {
  /** The place of the value in `PlacementConfig`, such as `limits.maxValueBytes`. Absent if the command interprets it. */
  readonly option?: Path;
  readonly description: string;
  /** Describes the behaviour without a value, if there is no `defaultText`. */
  readonly whenAbsent?: string;
  /** The default depends on other settings, so it is left to the node. */
  readonly hasDerivedDefault?: boolean;
}

export interface Setting<Value> extends Kind<Value>, Details<string> {
  /** The key in the configuration file, and the name of the flag. */
  readonly key: string;
}

/** The dotted paths of the options that accept `Value`. */
type PathFor<Value, Options> = {
  [Key in keyof Options & string]: Key extends
    | "tls"
    | "peer"
    | "access"
    | "comparison"
    | "limits"
    | "compaction"
    | "space"
    ? `${Key}.${PathFor<Value, NonNullable<Options[Key]>>}`
    : [Value] extends [Options[Key]]
      ? Key
      : never;
}[keyof Options & string];

/** The `whenAbsent` of a setting that must be given. */
export const REQUIRED = "required";

export function setting<Value>(
  key: string,
  kind: Kind<Value>,
  details: Details<PathFor<NoInfer<Value>, PlacementConfig>>,
): Setting<Value> {
  return { key, ...kind, ...details };
}

export function parsed<Value>(
  valueName: string,
  parse: (text: string) => Value,
  defaultText?: string,
): Kind<Value> {
  return { valueName, parse, ...(defaultText !== undefined && { defaultText }) };
}

export function matching(valueName: string, pattern: RegExp, advice: string): Kind<string> {
  return parsed(valueName, (text) => (pattern.test(text) ? text : reject(advice)));
}

export function integer(unit: string, { min, max, byDefault }: IntegerRange): Kind<number> {
  return parsed(unit, (text) => parseCount(text, min, max), String(byDefault));
}

export function choice<const Value extends string>(
  valueName: string,
  values: readonly Value[],
  byDefault: NoInfer<Value>,
  advice = `It must be ${values.slice(0, -1).join(", ")} or ${values.at(-1)}.`,
): Kind<Value> {
  return parsed(valueName, (text) => values.find((value) => value === text) ?? reject(advice), byDefault);
}

export function toggle(byDefault: boolean): Kind<boolean> {
  return {
    defaultText: String(byDefault),
    parse: (text) =>
      text === "true" || text === "false" ? text === "true" : reject("It must be true or false."),
  };
}

function reject(advice: string): never {
  throw new InvalidArgumentError(advice);
}
