// How a command reports a failed call: suitable advice, and the state of a partly completed task.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { setImmediate as nextTurn } from "node:timers/promises";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { describeFailure, partlyDone, withClient, withDialer } from "../../src/cli/client-session.js";
import { CommandError, ExitStatus } from "../../src/cli/exit-status.js";
import { PlacementError } from "../../src/client/error.js";
import { ConnectDialer } from "../../src/protocol/connect-dialer.js";
import { toConnectError } from "../../src/protocol/connect-errors.js";
import { ServiceError } from "../../src/raft/routing/errors.js";
import type { WriteOutcome } from "../../src/raft/runtime/outcomes.js";
import { createAuthority } from "../raft/transport/support/certificates.js";
import { temporaryFolder } from "../support/temporary-folder.js";

const REACH = { endpoints: ["h:1"], deadlineMs: 1_000 };

function failed(reason: string, outcome: WriteOutcome = "notApplied", cause?: unknown): PlacementError {
  return new PlacementError("it failed", reason, outcome, "h:1", cause);
}

describe("advice after a failure", () => {
  const START = /^it failed; start a node there, or name others with --endpoints/;
  const DOCTOR = /^it failed; run `raft-node doctor`/;
  const RENEW = /^it failed; the certificate in .* expired on [^;]*$/;
  const CHECK = /^it failed; it may or may not have taken effect: check before you retry$/;
  const NONE = /^it failed$/;
  const otherName = Object.assign(new Error("another name"), { code: "ERR_TLS_CERT_ALTNAME_INVALID" });
  const noLeaderHint = { leaderId: undefined, leaderAddress: undefined };
  const response = toConnectError(
    new ServiceError("permissionDenied", "access denied"),
    "write",
    noLeaderHint,
    "order-7",
  );
  const expired = createAuthority("authority").issue("me", { until: "210101" }).cert;

  test.each<[string, PlacementError, ExitStatus, usually: RegExp, withExpiredCertificate: RegExp]>([
    ["no node is reachable", failed("unreachable"), ExitStatus.unavailable, START, RENEW],
    [
      "TLS reports the cause",
      failed("unreachable", "notApplied", otherName),
      ExitStatus.unavailable,
      NONE,
      NONE,
    ],
    ["there is no leader", failed("noLeader"), ExitStatus.unavailable, DOCTOR, DOCTOR],
    ["a response is lost", failed("connectionLost", "unknown"), ExitStatus.outcomeUnknown, CHECK, CHECK],
    [
      "a node rejects the call",
      failed("permissionDenied", "notApplied", response),
      ExitStatus.failed,
      NONE,
      NONE,
    ],
    ["an internal error has no log reference", failed("internal"), ExitStatus.failed, NONE, NONE],
    ["a lease is missing", failed("leaseNotFound"), ExitStatus.notFound, NONE, NONE],
  ])(
    "gives the right advice and exit status when %s",
    (_, error, exitStatus, usually, withExpiredCertificate) => {
      const tlsCert = join(temporaryFolder(), "crt");
      writeFileSync(tlsCert, expired);
      const printed = (message: RegExp) => ({
        exitStatus,
        reason: error.reason,
        message: expect.stringMatching(message),
      });
      expect(describeFailure(error, REACH)).toMatchObject(printed(usually));
      expect(describeFailure(error, { ...REACH, tlsCert })).toMatchObject(printed(withExpiredCertificate));
    },
  );
});

describe("a partly completed task", () => {
  test.each<[string, WriteOutcome, ExitStatus]>([
    ["noLeader", "notApplied", ExitStatus.failed],
    ["invalidArgument", "notApplied", ExitStatus.failed],
    ["leaseNotFound", "notApplied", ExitStatus.failed],
    ["connectionLost", "unknown", ExitStatus.outcomeUnknown],
  ])("the exit status does not imply that nothing changed: %s", (reason, outcome, exitStatus) => {
    expect(partlyDone(failed(reason, outcome), "half is done")).toMatchObject({
      exitStatus,
      reason,
      message: expect.stringMatching(/^it failed; (.*; )?half is done$/),
    });
  });

  test("passes on command errors and unexpected errors unchanged", () => {
    for (const error of [new CommandError(ExitStatus.usage, "the cause"), new TypeError("x")]) {
      expect(partlyDone(error, "half is done")).toBe(error);
    }
  });
});

test("invalid client options are a usage error", async () => {
  await expect(withClient({ ...REACH, endpoints: [] }, async () => {})).rejects.toMatchObject({
    exitStatus: ExitStatus.usage,
  });
});

describe.each([withClient, withDialer])("%o", (withConnections) => {
  test.each(["succeeds", "fails"])(
    "closes its connections before returning when the work %s",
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
