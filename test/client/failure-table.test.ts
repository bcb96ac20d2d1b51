// Tests that clients understand the errors that have no ErrorDetail: by their detail, and those of connect-es by their text.

import { Code, ConnectError } from "@connectrpc/connect";
import { describe, expect, test } from "vitest";
import { failureOf } from "../../src/client/error.js";
import { endsFeed } from "../../src/client/failure-table.js";
import { callerError } from "../../src/database/client/remote-errors.js";
import { notExposed } from "../../src/database/server/exposed/remote-output.js";
import { outOfMemory, tooLarge } from "../../src/rpc/calls/call.js";
import { classifyFailure } from "../../src/rpc/transport-errors.js";
import { callErrorOf, connectErrorOf } from "../../src/rpc/wire/call-error.js";
import { endOf, inOrder, scriptedClient } from "./scripted-nodes.js";

const received = (error: ConnectError): ConnectError =>
  connectErrorOf({ ...callErrorOf(error), message: "reworded" });

describe("an error with a detail, whatever its wording,", () => {
  test.each([
    { error: tooLarge("readMaxBytes", 1), outcome: "notApplied", isFinal: true },
    { error: tooLarge("writeMaxBytes", 1), outcome: "unknown", isFinal: true },
    { error: notExposed("table", "notes"), outcome: "notApplied", isFinal: true },
    { error: outOfMemory(), outcome: "notApplied", isFinal: false },
  ])("has the meaning of $error.rawMessage", ({ error, outcome, isFinal }) => {
    expect(failureOf(received(error), "a:1", true, () => false).outcome).toBe(outcome);
    expect(endsFeed(received(error))).toBe(isFinal);
  });

  test("reports a lack of memory as an overload", () => {
    const error = received(outOfMemory());
    expect(callerError(error, { isClosed: false })).toMatchObject({ code: "inboxFull" });
    expect(classifyFailure(error)).toBe("busy");
  });

  test("is retried if the node had no memory", async () => {
    const { client } = scriptedClient(inOrder("Get", received(outOfMemory()), {}));
    expect(await endOf(client.get("k"))).toBeUndefined();
  });
});

test("a failure that only quotes a lack of memory leaves the outcome unknown", () => {
  const quoting = new ConnectError(outOfMemory().rawMessage, Code.Unavailable);
  expect(failureOf(quoting, "a:1", true, () => false).outcome).toBe("unknown");
});

test.each([
  ["readMaxBytes", "notApplied"],
  ["writeMaxBytes", "unknown"],
] as const)("connect-es's error for %s has the outcome %s", (limit, outcome) => {
  const { rawMessage, code } = tooLarge(limit, 1);
  expect(failureOf(new ConnectError(rawMessage, code), "a:1", true, () => false).outcome).toBe(outcome);
});
