// Output as tables and JSON, and the exit status of a failed call.

import { describe, expect, test } from "vitest";
import { toCommandError } from "../../src/cli/client-session.js";
import { CommandError, EXIT_STATUS_HELP, ExitStatus } from "../../src/cli/exit-status.js";
import { formatTable, toJsonLine } from "../../src/cli/output.js";
import { PlacementConfigInvalid } from "../../src/client/endpoints.js";
import { PlacementError } from "../../src/client/error.js";
import { ERROR_TABLE, toConnectError } from "../../src/protocol/connect-errors.js";
import type { WriteOutcome } from "../../src/raft/runtime/outcomes.js";
import { words } from "../support/words.js";

test("64-bit numbers keep all their digits in JSON", () => {
  expect(toJsonLine({ term: 18_446_744_073_709_551_615n, name: "a" })).toBe(
    '{"term":"18446744073709551615","name":"a"}',
  );
});

test("table columns fit their contents, and numbers are right-aligned", () => {
  expect(
    formatTable(
      ["id", "address"],
      [
        ["1", "a:1"],
        ["10", "long:2"],
      ],
      new Set(["id"]),
    ),
  ).toEqual(["id  address", " 1  a:1", "10  long:2"]);
});

describe("exit statuses", () => {
  test("--help explains every status", () => {
    for (const status of Object.values(ExitStatus))
      expect(EXIT_STATUS_HELP).toMatch(new RegExp(`^  ${status}  \\w`, "m"));
  });

  test.each<[string, WriteOutcome, number]>([
    ["invalidArgument", "notApplied", ExitStatus.usage],
    ["noLeader", "notApplied", ExitStatus.unavailable],
    ["unreachable", "notApplied", ExitStatus.unavailable],
    ["shuttingDown", "notApplied", ExitStatus.unavailable],
    ["deadlineExceeded", "notApplied", ExitStatus.unavailable],
    ["deadlineExceeded", "unknown", ExitStatus.outcomeUnknown],
    ["connectionLost", "unknown", ExitStatus.outcomeUnknown],
    ["noLeader", "applied", ExitStatus.failed],
    ["membershipRefused", "notApplied", ExitStatus.failed],
    ["tooLarge", "notApplied", ExitStatus.failed],
  ])("a call that failed with %s (%s) exits with %i", (reason, outcome, status) => {
    const error = toCommandError(new PlacementError("the cause", reason, outcome, undefined, undefined));
    expect(error).toBeInstanceOf(CommandError);
    expect(error).toMatchObject({
      exitStatus: status,
      reason,
      message: expect.stringContaining("the cause"),
    });
  });

  test("an unapplied change exits with 4 if a retry or another node may succeed", () => {
    const passing = words`unreachable connectionLost aborted noLeader notLeader notMember proposalDropped
      readDropped inboxFull nodeStopped shuttingDown deadlineExceeded outcomeUnknown`;
    const statuses = Object.keys(ERROR_TABLE).map((reason) => {
      const error = toCommandError(
        new PlacementError("the cause", reason, "notApplied", undefined, undefined),
      );
      return [reason, error instanceof CommandError ? error.exitStatus : undefined];
    });
    const usual = { invalidArgument: ExitStatus.usage, leaseNotFound: ExitStatus.notFound };
    const expected = Object.keys(ERROR_TABLE).map((reason) => [
      reason,
      passing.includes(reason) ? ExitStatus.unavailable : ExitStatus.failed,
    ]);
    expect(Object.fromEntries(statuses)).toEqual({ ...Object.fromEntries(expected), ...usual });
  });

  test("an invalid endpoint is a usage error", () => {
    expect(toCommandError(new PlacementConfigInvalid("endpoint"))).toMatchObject({
      exitStatus: ExitStatus.usage,
    });
  });

  test("an internal error refers to the details in the node's log", () => {
    const noLeaderHint = { leaderId: undefined, leaderAddress: undefined };
    const response = toConnectError(new TypeError("x"), "read", noLeaderHint, "order-7");
    const error = new PlacementError("it broke", "internal", "notApplied", "h:1", response);
    expect(toCommandError(error)).toMatchObject({
      message: "it broke (the node's log has details under order-7)",
    });
  });
});
