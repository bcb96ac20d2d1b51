// The logger of a program that passes none. What needs a person becomes a process warning, once: every error, and every warning
// with the field `needsAction`. The rest is dropped.

import { inspect } from "node:util";

const MAX_WARNINGS = 1_000;
const MAX_FIELD_LENGTH = 4_096;
const HINT = "This is reported once. Pass the option `logger` to receive every message.";

const reported = new Set<string>();

export const DEFAULT_LOGGER: Readonly<Record<"debug" | "info" | "warn" | "error", typeof report>> = {
  debug: () => {},
  info: () => {},
  warn: (fields, message) => {
    if ("needsAction" in fields && fields.needsAction === true) report(fields, message);
  },
  error: report,
};

function report(fields: object, message: string): void {
  // Another index or size is the same problem, but another command is not.
  const problem = `${message.replace(/\d+/g, "")} ${"command" in fields ? fields.command : ""}`;
  if (reported.has(problem) || reported.size >= MAX_WARNINGS) return;
  reported.add(problem);
  const lines = Object.entries(fields)
    .filter(([name]) => name !== "needsAction")
    .map(([name, value]) => `${name}: ${textOf(value).slice(0, MAX_FIELD_LENGTH)}`);
  const detail = [...lines, HINT].map((line) => `  ${escaped(line)}`).join("\n");
  process.emitWarning(escaped(message), { type: "RaftNodeWarning", detail });
}

/** A handler can throw anything, even an object whose getters throw. */
function textOf(value: unknown): string {
  try {
    if (typeof value !== "object" || value === null) return String(value);
    const error = "toJSON" in value && typeof value.toJSON === "function" ? value.toJSON() : value;
    return typeof error.stack === "string" ? error.stack : inspect(error);
  } catch {
    return "(cannot be printed)";
  }
}

/** An error may repeat a caller's input, which must neither control the terminal nor pass for a line of its own. */
function escaped(text: string): string {
  return text.replace(/\p{Cc}/gu, (control) => (control === "\n" ? "\n  " : inspect(control).slice(1, -1)));
}
