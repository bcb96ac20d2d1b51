// Tests which messages of a failed command reach a remote caller.

import { expect, test } from "vitest";
import { callerError } from "../../../../src/database/client/remote-errors.js";
import { withDeletionAdvice } from "../../../../src/database/protocol/values/library-limits.js";
import { handlerFailed } from "../../../../src/database/server/exposed/remote-output.js";

function messageFor(problem: string): string {
  return callerError(handlerFailed("command add", problem), { command: "add", isClosed: false }).message;
}

test.each([
  "its input, result and rows have 9 bytes, but an entry holds 8: split the work into several commands, or raise the smaller of nodeLimits.maxProposalBytes and transportLimits.maxMessageBytes on every node",
  "the value has more than 16777216 characters when encoded",
  "a key may have at most 1024 bytes when encoded, but this one has 5002",
  "the command exceeds its limit of 10 million steps: split the work into several commands",
  "the command exceeds its limit of 128 MiB of data: split the work into several commands",
])("a caller learns a limit from a leader of 0.6.0, but no exception that quotes it: %s", (problem) => {
  expect(messageFor(problem)).toContain(problem);
  expect(messageFor(withDeletionAdvice(problem))).toContain(withDeletionAdvice(problem));
  for (const quoting of [`secret: ${problem}`, `${problem}: secret`])
    expect(messageFor(quoting)).not.toContain("secret");
});
