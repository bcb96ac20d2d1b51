// Writes the main events, warnings and errors of a simulated node into the trace. No fault may make the members' digests differ.

import type { TraceEvent } from "../../../src/raft/core/trace.js";
import type { Trace } from "../../../src/testing/time/trace.js";
import type { Logger } from "../../../src/util/logger.js";
import { messageOf } from "../../../src/util/thrown.js";

const TRACED = new Set<TraceEvent["type"]>([
  "becameFollower",
  "becamePreCandidate",
  "becameCandidate",
  "becameLeader",
  "quorumLost",
  "confChangeRefused",
  "snapshotRestored",
  "transferStarted",
  "secondLeader",
]);

interface LoggedWorld {
  readonly trace: Trace;
  violated(property: string, details: string): void;
}

export function traceLogger(world: LoggedWorld, name: string): Logger {
  const log = (fields: object, message: string): void => {
    const error: unknown = Reflect.get(fields, "error");
    const words = messageOf(error);
    world.trace.add(name, `${message}${error === undefined ? "" : `: ${words}`}`);
    if (message.includes("state diff"))
      world.violated("equal states have equal digests", `${name}: ${message}`);
  };
  return { debug: () => {}, info: () => {}, warn: log, error: log };
}

export function traceEvent(trace: Trace, name: string, event: TraceEvent): void {
  if (!TRACED.has(event.type)) return;
  const details = Object.entries(event).flatMap(([key, value]) =>
    key === "type" ? [] : [`${key}=${String(value)}`],
  );
  trace.add(name, `${event.type} ${details.join(" ")}`);
}
