// Errors that travel inside of an answer are the same errors at the other end.

import { create } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { CallErrorSchema, ErrorDetail_Outcome, ErrorDetailSchema } from "../../../src/gen/service_pb.js";
import { callErrorOf, connectErrorOf } from "../../../src/rpc/wire/call-error.js";
import { isUnknownGroup, unknownGroup } from "../../../src/transport/group-routing.js";

const errorOf = (code: Code, ...reasons: readonly string[]) =>
  new ConnectError(
    "no",
    code,
    undefined,
    reasons.map((reason) => ({ desc: ErrorDetailSchema, value: { reason } })),
  );

test("an error keeps its code, its words and all its details, however often it is passed on", () => {
  let error = errorOf(Code.Aborted, "first", "second");
  for (const _ of ["as it was made", "as it has arrived"]) {
    error = connectErrorOf(callErrorOf(error));
    expect(error).toMatchObject({ code: Code.Aborted, rawMessage: "no" });
    expect(error.findDetails(ErrorDetailSchema).map(({ reason }) => reason)).toEqual(["first", "second"]);
  }
});

test.each([0, 17])("the code %i, which names no error, is an unknown one", (code) => {
  expect(connectErrorOf(create(CallErrorSchema, { code })).code).toBe(Code.Unknown);
});

test("a group that is not open has done nothing, and is told apart from whatever else is not found", () => {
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
