// The logger of a program that passes none. What needs a person becomes a process warning, once: every error, and every warning
// with the field `needsAction`. The rest is dropped.

import { inspect } from "node:util";

const MAX_MESSAGES = 1_000;
/** Callers can vary an error, which must not use up the warnings about other problems. */
const MAX_SOURCES_PER_MESSAGE = 50;
const MAX_FIELD_LENGTH = 4_096;
const HINT = "This is reported once. Pass the option `logger` to receive every message.";

/** The sources for which each message has been reported. */
const reported = new Map<string, Set<string>>();
/** The warnings that Node.js has not emitted yet. */
const pending = new Set<Error>();

export const DEFAULT_LOGGER: Readonly<Record<"debug" | "info" | "warn" | "error", typeof report>> = {
  debug: () => {},
  info: () => {},
  warn: (fields, message) => {
    if ("needsAction" in fields && fields.needsAction === true) report(fields, message);
  },
  error: report,
};

function report(fields: object, message: string): void {
  if (!isNew(fields, message)) return;
  const lines = Object.entries(fields)
    .filter(([name]) => name !== "needsAction")
    .map(([name, value]) => `${name}: ${textOf(value).slice(0, MAX_FIELD_LENGTH)}`);
  const detail = [...lines, HINT].map((line) => `  ${escaped(line)}`).join("\n");
  emitWarning(escaped(message), detail);
}

/** Node.js emits a warning on the next tick, which never comes if the program reacts to the problem with `process.exit`. */
function emitWarning(message: string, detail: string): void {
  const warning = Object.assign(new Error(message), { name: "RaftNodeWarning", detail });
  if (pending.size === 0) process.on("exit", emitPending);
  pending.add(warning);
  process.nextTick(() => {
    pending.delete(warning);
    if (pending.size === 0) process.off("exit", emitPending);
  });
  process.emitWarning(message, { type: warning.name, detail });
}

function emitPending(): void {
  for (const warning of pending) process.emit("warning", warning);
}

/** Another index or size is the same problem. Another command, peer or throwing line is not. */
function isNew(
  { command, peer, error }: Partial<Record<"command" | "peer" | "error", unknown>>,
  message: string,
): boolean {
  const kind = message.replace(/\d+/g, "");
  const sources = reported.get(kind) ?? new Set();
  if (sources.size >= MAX_SOURCES_PER_MESSAGE || reported.size >= MAX_MESSAGES) return false;
  const source = [command, peer, /^ {4}at .{0,200}/m.exec(textOf(error))].join();
  if (sources.has(source)) return false;
  reported.set(kind, sources.add(source));
  return true;
}

/** A handler can throw anything, even an object whose getters throw. */
function textOf(value: unknown): string {
  try {
    if (typeof value !== "object" || value === null) return String(value);
    const error = "toJSON" in value && typeof value.toJSON === "function" ? value.toJSON() : value;
    if (typeof error.stack !== "string") return inspect(error);
    // The library wraps what the user's code has thrown, and only the cause has the line of the bug.
    const cause: unknown = Object(Reflect.get(value, "cause")).stack;
    return typeof cause === "string" ? `${error.stack}\ncaused by ${cause}` : error.stack;
  } catch {
    return "(cannot be printed)";
  }
}

/** An error may repeat a caller's input, which must neither control the terminal nor pass for a line of its own. */
function escaped(text: string): string {
  return text.replace(/\p{Cc}/gu, (control) => (control === "\n" ? "\n  " : inspect(control).slice(1, -1)));
}
