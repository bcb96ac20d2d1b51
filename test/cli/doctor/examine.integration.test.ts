// `doctor` repeats its checks until nothing is left to wait for or it times out.

import { describe, expect, test } from "vitest";
import { ok, passing, problem, warning } from "../../../src/admin/diagnosis/finding.js";
import { examine } from "../../../src/cli/commands/doctor.js";
import { CommandError, ExitStatus } from "../../../src/cli/exit-status.js";
import { remedy } from "../../../src/raft/remedies/remedy.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";
import { freePorts } from "../../support/ports.js";
import { runInProcess } from "../recorded-output.js";

describe("--wait-ms", () => {
  const found = {
    fine: ok("quorum", "cluster", "3 of 3 voters respond"),
    lasting: warning("version", "cluster", "node 3 is older", remedy("finishUpgrade")),
    passing: passing("peer", "node 3", "it gets a snapshot", remedy("awaitOperation")),
    problem: problem("reachable", "node 3", "no response", remedy("startNode", 3n)),
  };
  type Kind = keyof typeof found;

  /** Each check finds the next kind, and the last kind repeats. */
  async function wait(waitMs: number, ...kinds: readonly Kind[]) {
    const clock = new ManualClock();
    let examinations = 0;
    const check = async () => {
      examinations += 1;
      return [found.fine, found[kinds[examinations - 1] ?? kinds.at(-1) ?? "fine"]];
    };
    const examined = examine(check, { waitMs, clock, onWait: () => {} });
    await clock.advance(waitMs);
    return { examinations, left: (await examined).left };
  }

  test("waits for problems and transient warnings, but not for lasting warnings", async () => {
    expect(await wait(60_000, "problem", "passing", "passing", "lasting", "fine")).toEqual({
      examinations: 4,
      left: [],
    });
  });

  test("a wait of 0 checks once and counts only problems", async () => {
    expect(await wait(0, "passing", "fine")).toEqual({ examinations: 1, left: [] });
    expect(await wait(0, "problem", "fine")).toEqual({ examinations: 1, left: [found.problem] });
  });

  test("checks every 500 ms and at the deadline, and reports what it waits for", async () => {
    const clock = new ManualClock();
    const startMs = clock.nowMs();
    const findings = [found.fine, found.passing, found.problem];
    const steps: string[] = [];
    const check = async () => {
      steps.push(`checks at ${clock.nowMs() - startMs}`);
      return findings;
    };
    const examined = examine(check, { waitMs: 700, clock, onWait: ({ says }) => steps.push(says) });
    await clock.advance(5_000);
    expect(await examined).toEqual({ findings, left: findings.slice(1) });
    const waits = found.passing.says;
    expect(steps).toEqual(["checks at 0", waits, "checks at 500", waits, "checks at 700"]);
  });

  test.each([new CommandError(ExitStatus.usage, "no such file"), new TypeError("a bug")])(
    "rejects at once on an error that waiting cannot fix: %s",
    async (error) => {
      const onWait = () => expect.unreachable("it must not wait");
      const examined = examine(() => Promise.reject(error), {
        waitMs: 700,
        clock: new ManualClock(),
        onWait,
      });
      await expect(examined).rejects.toBe(error);
    },
  );

  test("the command fails on a timeout and reports what it was waiting for", async () => {
    const [closedPort] = await freePorts(1);
    const closedAddress = `127.0.0.1:${closedPort}`;
    const { status, lines, notes } = await runInProcess("doctor", "-e", closedAddress, "--wait-ms", "1");
    expect([status, lines.at(-1)]).toEqual([1, "not healthy: 1 problem, 0 warnings"]);
    expect(notes).toMatch(/^timed out after 1 ms: 127.0.0.1:\d+: .*ECONNREFUSED/);
  });
});
