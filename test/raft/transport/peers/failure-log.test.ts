// Tests the log for an unreachable peer. Each kind of failure is logged at once, then periodically with a suppressed count, and
// so is the recovery. A flapping peer logs no more than that.

import * as fc from "fast-check";
import { expect, test } from "vitest";
import { FailureLog } from "../../../../src/raft/transport/peers/failure-log.js";
import { type FailureClass, TransportError } from "../../../../src/rpc/transport-errors.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";
import { propertyRuns } from "../../../support/property.js";
import { RecordingLogger } from "../support/doubles.js";

const step = fc.oneof(
  { weight: 4, arbitrary: fc.constantFrom<FailureClass>("refused", "frozen", "stopped") },
  fc.constant("recovers" as const),
  { weight: 2, arbitrary: fc.constantFrom(400, 1_000) },
);

test("every failure is counted, and either logged or included in a suppressed count", async () => {
  const property = fc.property(fc.array(step, { maxLength: 30, size: "max" }), (steps) => {
    const clock = new ManualClock();
    const logger = new RecordingLogger();
    const log = new FailureLog({ peer: 2n, address: "two:1", logger, clock, logIntervalMs: 1_000 });
    const expected: string[] = [];
    const counts: Partial<Record<FailureClass, number>> = {};
    const logged = new Map<FailureClass, { atMs: number; more: number }>();
    let isLoggedLost = false;
    for (const action of steps) {
      if (typeof action === "number") clock.jump(action);
      else if (action === "recovers") {
        log.recovered();
        if (isLoggedLost) expected.push("a peer is reachable again");
        isLoggedLost = false;
      } else {
        log.record(new TransportError(action, `it is ${action}`));
        counts[action] = (counts[action] ?? 0) + 1;
        expect(log.lastError).toBe(`it is ${action}`);
        if (action === "stopped") continue;
        const last = logged.get(action);
        if (last !== undefined && clock.nowMs() - last.atMs < 1_000) last.more += 1;
        else {
          expected.push(`${action}, and ${last?.more ?? 0} more`);
          logged.set(action, { atMs: clock.nowMs(), more: 0 });
          isLoggedLost = true;
        }
      }
    }
    const lines = logger.lines.map(({ fields, message }) =>
      "failure" in fields && "suppressed" in fields
        ? `${fields.failure}, and ${fields.suppressed} more`
        : message,
    );
    expect([lines, log.counts()]).toEqual([expected, counts]);
  });
  await fc.assert(property, propertyRuns(150));
});

test("a log line includes the peer, its address and the error", () => {
  const logger = new RecordingLogger();
  const log = new FailureLog({
    peer: 2n,
    address: "two:1",
    logger,
    clock: new ManualClock(),
    logIntervalMs: 1,
  });
  log.record(Object.assign(new Error("ssl3_record.c:354"), { code: "CERT_HAS_EXPIRED" }));
  log.recovered();
  const [peer, error] = [{ peer: "2", address: "two:1" }, "its certificate has expired"];
  expect(logger.lines).toEqual([
    {
      level: "warn",
      message: "could not reach a peer",
      fields: { ...peer, failure: "reset", error, suppressed: 0 },
    },
    { level: "info", message: "a peer is reachable again", fields: peer },
  ]);
  expect(log.lastError).toBe(error);
});
