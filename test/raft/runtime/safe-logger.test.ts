// Whatever a user's logger does with a line, the node continues, and the line is logged if possible.

import { expect, test } from "vitest";
import { toJson } from "../../../src/raft/core/json-view.js";
import { DataLossDetected } from "../../../src/raft/runtime/errors.js";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { safeLogger } from "../../../src/raft/runtime/safe-logger.js";
import type { Logger } from "../../../src/util/logger.js";

const LEVELS = ["debug", "info", "warn", "error"] as const;

function loggerOf(write: (line: string) => void): { readonly logger: Logger; readonly lines: string[] } {
  const lines: string[] = [];
  const at =
    (level: string) =>
    (fields: object, message: string): void => {
      write(message);
      lines.push(`${level} ${message} ${JSON.stringify(fields)}`);
    };
  const [debug, info, warn, error] = LEVELS.map(at);
  if (!(debug && info && warn && error)) throw new Error("there are four levels");
  return { logger: safeLogger({ debug, info, warn, error }), lines };
}

test("a logger that cannot serialise bigints gets them as strings, once", () => {
  const { logger, lines } = loggerOf(() => {});
  for (const level of LEVELS) logger[level]({ index: 7n, count: 1 }, "message");
  expect(lines).toEqual(LEVELS.map((level) => `${level} message {"index":"7","count":1}`));
});

test("errors from a logger that always throws are ignored", () => {
  const { logger, lines } = loggerOf(() => {
    throw new Error("the disk is full");
  });
  for (const level of LEVELS) logger[level]({ error: new Error("lost") }, "message");
  expect(lines).toEqual([]);
});

test("an error serialises with its message and cause, and keeps its class", () => {
  const error = Object.assign(new TypeError("no state", { cause: new Error("no disk") }), { index: 7n });
  const { logger, lines } = loggerOf(() => {});
  logger.error({ error }, "message");
  const [line = ""] = lines;
  expect(JSON.parse(line.slice("error message ".length))).toMatchObject({
    error: { name: "TypeError", message: "no state", index: "7", cause: { message: "no disk" } },
  });
  const seen: unknown[] = [];
  safeLogger({ ...SILENT, warn: (fields) => seen.push(fields) }).warn({ error }, "message");
  expect(seen).toEqual([{ error: expect.any(TypeError) }]);
});

test("an error whose class was renamed is logged under both names", () => {
  const { logger, lines } = loggerOf(() => {});
  logger.error({ error: new DataLossDetected(2n, "its log is shorter than it was") }, "message");
  const [line = ""] = lines;
  expect(JSON.parse(line.slice("error message ".length))).toMatchObject({
    error: { type: "DataLossDetected", name: "DataLossDetected" },
  });
});

test("an error with private properties, such as an abort reason, is still logged", () => {
  const lines: unknown[] = [];
  // Reads the error's name and message, as most loggers do.
  const logger = safeLogger({ ...SILENT, error: (fields) => lines.push(toJson(fields)) });
  logger.error({ error: AbortSignal.abort().reason }, "message");
  expect(lines).toMatchObject([{ error: { name: "AbortError" } }]);
});

test("non-errors and errors with their own toJSON are passed through", () => {
  const own = Object.assign(new Error("a secret"), { toJSON: () => "hidden" });
  const { logger, lines } = loggerOf(() => {});
  for (const error of ["text", null, own]) logger.warn({ to: "2", error }, "message");
  expect(lines).toEqual(
    ['"text"', "null", '"hidden"'].map((error) => `warn message {"to":"2","error":${error}}`),
  );
});
