// What a command says of a call that failed: the advice that fits, and what is true of a task that was begun.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { setImmediate as nextTurn } from "node:timers/promises";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { describeFailure, partlyDone, withClient, withDialer } from "../../src/cli/client-session.js";
import { CommandError, ExitStatus } from "../../src/cli/exit-status.js";
import { ConnectDialer } from "../../src/embed/peer-dialer.js";
import { PlacementError, type WriteOutcome } from "../../src/placement/client/error.js";
import { ServiceError, toConnectError } from "../../src/services/connect-errors.js";
import { temporaryFolder } from "../placement/kv/support.js";
import { createAuthority } from "../transport/support/certificates.js";

const REACH = { endpoints: ["h:1"], deadlineMs: 1_000 };

function failed(reason: string, outcome: WriteOutcome = "notApplied", cause?: unknown): PlacementError {
  return new PlacementError("it failed", reason, outcome, "h:1", cause);
}

describe("the advice", () => {
  const START = /^it failed; start a node there, or name others with --endpoints/;
  const DOCTOR = /^it failed; run `placement-center doctor`/;
  const RENEW = /^it failed; the certificate in .* expired on [^;]*$/;
  const CHECK = /^it failed; it may or may not have taken effect: check before you retry$/;
  const NONE = /^it failed$/;
  const otherName = Object.assign(new Error("another name"), { code: "ERR_TLS_CERT_ALTNAME_INVALID" });
  const nobody = { leaderId: undefined, leaderAddress: undefined };
  const answer = toConnectError(
    new ServiceError("permissionDenied", "you may not"),
    "write",
    nobody,
    "order-7",
  );
  const expired = createAuthority("authority").issue("me", { until: "210101" }).cert;

  test.each<[string, PlacementError, ExitStatus, usually: RegExp, withExpiredCertificate: RegExp]>([
    ["nobody is reached", failed("unreachable"), ExitStatus.unavailable, START, RENEW],
    ["TLS says why", failed("unreachable", "notApplied", otherName), ExitStatus.unavailable, NONE, NONE],
    ["nobody leads", failed("noLeader"), ExitStatus.unavailable, DOCTOR, DOCTOR],
    ["an answer is lost", failed("connectionLost", "unknown"), ExitStatus.outcomeUnknown, CHECK, CHECK],
    ["a node refuses", failed("permissionDenied", "notApplied", answer), ExitStatus.failed, NONE, NONE],
    ["a fault has no number in a log", failed("internal"), ExitStatus.failed, NONE, NONE],
    ["a lease is missing", failed("leaseNotFound"), ExitStatus.notFound, NONE, NONE],
  ])("where %s", (_, error, exitStatus, usually, withExpiredCertificate) => {
    const tlsCert = join(temporaryFolder(onTestFinished), "crt");
    writeFileSync(tlsCert, expired);
    const told = (message: RegExp) => ({
      exitStatus,
      reason: error.reason,
      message: expect.stringMatching(message),
    });
    expect(describeFailure(error, REACH)).toMatchObject(told(usually));
    expect(describeFailure(error, { ...REACH, tlsCert })).toMatchObject(told(withExpiredCertificate));
  });
});

describe("a task that is partly done", () => {
  test.each<[string, WriteOutcome, ExitStatus]>([
    ["noLeader", "notApplied", ExitStatus.failed],
    ["invalidArgument", "notApplied", ExitStatus.failed],
    ["leaseNotFound", "notApplied", ExitStatus.failed],
    ["connectionLost", "unknown", ExitStatus.outcomeUnknown],
  ])("does not end as if nothing was changed: %s", (reason, outcome, exitStatus) => {
    expect(partlyDone(failed(reason, outcome), "half is done")).toMatchObject({
      exitStatus,
      reason,
      message: expect.stringMatching(/^it failed; (.*; )?half is done$/),
    });
  });

  test("adds nothing to what a command says itself, nor to what nobody foresaw", () => {
    for (const error of [new CommandError(ExitStatus.usage, "said so"), new TypeError("x")]) {
      expect(partlyDone(error, "half is done")).toBe(error);
    }
  });
});

test("a client that cannot be made is wrong usage", async () => {
  await expect(withClient({ ...REACH, endpoints: [] }, async () => {})).rejects.toMatchObject({
    exitStatus: ExitStatus.usage,
  });
});

describe.each([withClient, withDialer])("%o", (withConnections) => {
  test.each(["succeeds", "fails"])(
    "closes its connections after work that %s, and ends then",
    async (how) => {
      const steps: string[] = [];
      const close = vi.spyOn(ConnectDialer.prototype, "close").mockImplementation(async () => {
        steps.push("closing");
        await nextTurn();
        steps.push("closed");
      });
      onTestFinished(() => close.mockRestore());
      const work = async () => {
        await nextTurn();
        steps.push("worked");
        if (how === "fails") throw new Error(how);
      };
      await withConnections(REACH, work).catch(() => {});
      expect(steps).toEqual(["worked", "closing", "closed"]);
    },
  );
});
