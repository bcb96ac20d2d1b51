// Formats a node's JSON log as readable lines, for nodes that run in a terminal.

import { parseJson } from "../../util/json.js";
import { type Colour, paint } from "../output.js";
import { printableLine } from "../printable.js";

const LEVELS: ReadonlyMap<unknown, readonly [name: string, colour: Colour]> = new Map([
  [10, ["trace", "dim"]],
  [20, ["debug", "dim"]],
  [30, ["info", "green"]],
  [40, ["warn", "yellow"]],
  [50, ["error", "red"]],
  [60, ["fatal", "red"]],
]);
/** Fields that are the same in every line, or have their own column. */
const HIDDEN_FIELDS: ReadonlySet<string> = new Set(["level", "time", "pid", "node", "msg"]);

/** Formats one line of pino's JSON output. Returns any other line unchanged. */
export function prettyLine(line: string): string {
  const fields = fieldsOf(line);
  if (fields === undefined) return line;
  const time = new Date(Number(fields["time"])).toTimeString().slice(0, 8);
  const [level, colour] = LEVELS.get(fields["level"]) ?? ["", "dim"];
  const details = Object.entries(fields)
    .filter(([name]) => !HIDDEN_FIELDS.has(name))
    .map(([name, value]) => printableLine(`${name}=${shown(value)}`));
  const words = [
    paint("dim", time),
    paint(colour, level.padEnd(5)),
    printableLine(String(fields["msg"] ?? "")),
  ];
  return `${[...words, ...(details.length > 0 ? [paint("dim", details.join(" "))] : [])].join("  ")}\n`;
}

function fieldsOf(line: string): Readonly<Record<string, unknown>> | undefined {
  try {
    const fields = parseJson(line);
    return typeof fields === "object" && fields !== null ? { ...fields } : undefined;
  } catch {
    return undefined;
  }
}

function shown(value: unknown): string {
  if (typeof value === "string") return /[\s"=]/.test(value) || value === "" ? JSON.stringify(value) : value;
  if (typeof value !== "object" || value === null) return String(value);
  // Show errors as their message, and addresses as host:port.
  if ("message" in value && typeof value.message === "string") return JSON.stringify(value.message);
  if ("host" in value && "port" in value) return `${String(value.host)}:${String(value.port)}`;
  return JSON.stringify(value);
}
