// Each kind of failure is returned to the peer with a status code that implies how to react.

import { Code, ConnectError } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { ErrorDetailSchema } from "../../../../src/gen/raftnode/common_pb.js";
import { RaftNodeError } from "../../../../src/raft/runtime/errors.js";
import { StorageFault } from "../../../../src/raft/storage/storage-fault.js";
import { toPeerError } from "../../../../src/raft/transport/peers/peer-errors.js";
import { EnvelopeError } from "../../../../src/raft/transport/wire/envelope.js";
import { BUSY_REASON, TransportError } from "../../../../src/rpc/transport-errors.js";

const fault = { file: "a.snap", problem: "the disk is full", remedy: "free some space" };
const SENDER_FAULTS = [
  "malformed",
  "unknownEnum",
  "termMissing",
  "wrongRecipient",
  "wrongSender",
  "localType",
] as const;

test.each<readonly [string, Error, Code, string]>([
  ...SENDER_FAULTS.map(
    (code) =>
      [
        `an envelope that is refused as ${code}`,
        new EnvelopeError(code, "no message"),
        Code.InvalidArgument,
        code,
      ] as const,
  ),
  [
    "a message that is too large",
    new EnvelopeError("tooLarge", "17 MiB"),
    Code.ResourceExhausted,
    "tooLarge",
  ],
  [
    "too many snapshots at once",
    new TransportError("busy", "two are in flight"),
    Code.ResourceExhausted,
    "busy",
  ],
  [
    "a snapshot superseded by a newer attempt",
    new TransportError("stopped", "superseded"),
    Code.Aborted,
    "stopped",
  ],
  ["a stalled snapshot", new TransportError("frozen", "no progress"), Code.Aborted, "frozen"],
  ["a full inbox", new RaftNodeError("inboxFull", "full"), Code.ResourceExhausted, BUSY_REASON],
  ["a node that stops", new RaftNodeError("nodeStopped", "stopping"), Code.Unavailable, "nodeStopped"],
  ["any other runtime error", new RaftNodeError("tooLarge", "17 MiB"), Code.Internal, "tooLarge"],
  ["no disk space for a snapshot", new StorageFault("noSpace", fault), Code.ResourceExhausted, "noSpace"],
])("maps the error for %s", (_, error, code, reason) => {
  const response = toPeerError(error);
  if (!(response instanceof ConnectError)) throw new Error("the error was not mapped");
  expect([response.code, response.findDetails(ErrorDetailSchema)[0]?.reason]).toEqual([code, reason]);
  expect(response.rawMessage).toContain(error.message);
});

test("passes unexpected errors through unchanged", () => {
  const ofOthers = ["noSpace", "inboxFull"].map((code) => Object.assign(new Error("?"), { code }));
  const response = new ConnectError("no member", Code.PermissionDenied);
  for (const error of [
    new Error("?"),
    new StorageFault("checksum", fault),
    ...ofOthers,
    response,
    "?",
    undefined,
  ])
    expect(toPeerError(error)).toBe(error);
});
