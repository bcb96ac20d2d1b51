// Errors that are embedded in a response arrive unchanged.

import { create } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { ErrorDetail_Outcome, ErrorDetailSchema } from "../../../src/gen/raftnode/common_pb.js";
import { CallErrorSchema } from "../../../src/gen/service_pb.js";
import { isUnknownGroup, unknownGroup } from "../../../src/raft/transport/group-routing.js";
import { callErrorOf, connectErrorOf } from "../../../src/rpc/wire/call-error.js";

const errorOf = (code: Code, ...reasons: readonly string[]) =>
  new ConnectError(
    "no",
    code,
    undefined,
    reasons.map((reason) => ({ desc: ErrorDetailSchema, value: { reason } })),
  );

test("an error keeps its code, message and details however often it is forwarded", () => {
  let error = errorOf(Code.Aborted, "first", "second");
  for (const _ of ["as created", "as received"]) {
    error = connectErrorOf(callErrorOf(error));
    expect(error).toMatchObject({ code: Code.Aborted, rawMessage: "no" });
    expect(error.findDetails(ErrorDetailSchema).map(({ reason }) => reason)).toEqual(["first", "second"]);
  }
});

test.each([0, 17])("the invalid error code %i becomes Unknown", (code) => {
  expect(connectErrorOf(create(CallErrorSchema, { code })).code).toBe(Code.Unknown);
});

test("an unknown group is reported as not applied and differs from other NotFounds", () => {
  const error = connectErrorOf(callErrorOf(unknownGroup(7n)));
  expect(error).toMatchObject({ code: Code.NotFound, rawMessage: "group 7 is not open here" });
  expect(error.findDetails(ErrorDetailSchema)).toMatchObject([
    { reason: "unknownGroup", outcome: ErrorDetail_Outcome.NOT_APPLIED },
  ]);
  const others = [
    errorOf(Code.NotFound),
    errorOf(Code.NotFound, "key"),
    errorOf(Code.Internal, "unknownGroup"),
    new Error("no"),
  ];
  expect([error, ...others].filter(isUnknownGroup)).toEqual([error]);
});
