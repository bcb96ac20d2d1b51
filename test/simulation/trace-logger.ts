// Writes the warnings and errors of a simulated node into the trace.

import type { Logger } from "../../src/node/ports.js";
import type { Trace } from "../../src/testing/time/trace.js";
import { messageOf } from "../../src/util/thrown.js";

export function traceLogger(trace: Trace, name: string): Logger {
  const log = (fields: object, message: string): void => {
    const error: unknown = Reflect.get(fields, "error");
    const words = messageOf(error);
    trace.add(name, `${message}${error === undefined ? "" : `: ${words}`}`);
  };
  return { debug: () => {}, info: () => {}, warn: log, error: log };
}
