// Each log line names its group, and a message is not repeated by a thousand groups.

import { expect, test } from "vitest";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { GroupLoggers } from "../../../src/server/monitoring/group-logger.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";
import type { Logger } from "../../../src/util/logger.js";
import { collectGarbage } from "../../support/garbage.js";

test("names the group and throttles a message that many groups log at once", async () => {
  const lines: string[] = [];
  const logAt = (level: string) => (fields: object, message: string) =>
    void lines.push(`${level} ${"group" in fields ? fields.group : "-"} ${message}`);
  const logger: Logger = {
    debug: logAt("debug"),
    info: logAt("info"),
    warn: logAt("warn"),
    error: logAt("error"),
  };
  const clock = new ManualClock();
  const loggers = new GroupLoggers(logger, clock);
  loggers.of(0n).info({}, "a routine message");
  loggers.of(7n).info({}, "a detail");
  expect(lines.splice(0)).toEqual(["info - a routine message", "debug 7 a detail"]);

  const all = Array.from({ length: 1_000 }, (_, at) => loggers.of(BigInt(at + 1)));
  for (const each of all) each.warn({}, "the disk is slow");
  loggers.of(7n).error({}, "the node has failed");
  expect(lines.splice(0).filter((line) => !line.startsWith("debug"))).toEqual([
    ...Array.from({ length: 10 }, (_, at) => `warn ${at + 1} the disk is slow`),
    "error 7 the node has failed",
  ]);
  await clock.advance(10_000);
  loggers.of(8n).warn({}, "the disk is slow");
  expect(lines.splice(0)).toEqual(["warn 8 the disk is slow"]);
  for (const each of all) each.warn({}, "the disk is slow");
  expect(lines.filter((line) => !line.startsWith("debug"))).toHaveLength(9);
});

test("forgets each message after its throttling window", async () => {
  const clock = new ManualClock();
  const loggers = new GroupLoggers(SILENT, clock);
  const used = () => {
    collectGarbage();
    return process.memoryUsage().heapUsed;
  };
  const MESSAGE_BYTES = 1_000_000;
  const before = used();
  for (let nth = 0; nth < 50; nth += 1) {
    loggers.of(7n).warn({}, `shard ${nth} is ${"very ".repeat(MESSAGE_BYTES / 5)}slow`);
    await clock.advance(10_000);
  }
  expect(used() - before).toBeLessThan(10 * MESSAGE_BYTES);
  loggers.of(7n).warn({}, "still running");
});
