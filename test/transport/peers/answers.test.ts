// Each kind of failure is returned to the peer with a status code that implies how to react.

import { Code, ConnectError } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { ErrorDetailSchema } from "../../../src/gen/service_pb.js";
import { RaftNodeError } from "../../../src/node/errors.js";
import { BUSY_REASON, TransportError } from "../../../src/rpc/transport-errors.js";
import { StorageFault } from "../../../src/storage/storage-fault.js";
import { toPeerError } from "../../../src/transport/peers/peer-errors.js";
import { EnvelopeError } from "../../../src/transport/wire/envelope.js";

const fault = { file: "a.snap", problem: "the disk is full", remedy: "make room" };
const FAULTS_OF_SENDERS = [
  "malformed",
  "unknownEnum",
  "termMissing",
  "wrongRecipient",
  "wrongSender",
  "localType",
] as const;

test.each<readonly [string, Error, Code, string]>([
  ...FAULTS_OF_SENDERS.map(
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
    new TransportError("busy", "two are coming in"),
    Code.ResourceExhausted,
    "busy",
  ],
  [
    "a snapshot that gave way to a newer attempt",
    new TransportError("stopped", "begun anew"),
    Code.Aborted,
    "stopped",
  ],
  ["a snapshot that stands still", new TransportError("frozen", "nothing moved"), Code.Aborted, "frozen"],
  ["a full inbox", new RaftNodeError("inboxFull", "full"), Code.ResourceExhausted, BUSY_REASON],
  ["a node that stops", new RaftNodeError("nodeStopped", "stopping"), Code.Unavailable, "nodeStopped"],
  ["whatever else the runtime says", new RaftNodeError("tooLarge", "17 MiB"), Code.Internal, "tooLarge"],
  ["no room for a snapshot", new StorageFault("noSpace", fault), Code.ResourceExhausted, "noSpace"],
])("maps the error for %s", (_, error, code, reason) => {
  const answer = toPeerError(error);
  if (!(answer instanceof ConnectError)) throw new Error("it is passed on as it is");
  expect([answer.code, answer.findDetails(ErrorDetailSchema)[0]?.reason]).toEqual([code, reason]);
  expect(answer.rawMessage).toContain(error.message);
});

test("passes unexpected errors through unchanged", () => {
  const ofOthers = ["noSpace", "inboxFull"].map((code) => Object.assign(new Error("?"), { code }));
  const answer = new ConnectError("no member", Code.PermissionDenied);
  for (const error of [
    new Error("?"),
    new StorageFault("checksum", fault),
    ...ofOthers,
    answer,
    "?",
    undefined,
  ])
    expect(toPeerError(error)).toBe(error);
});
