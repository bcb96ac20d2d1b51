// Tests typed calls over an exchange, and how its failures map to Connect errors.

import { Code, ConnectError } from "@connectrpc/connect";
import { expect, test, vi } from "vitest";
import { ErrorDetail_Outcome, ErrorDetailSchema } from "../../../src/gen/raftnode/common_pb.js";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { callByExchange } from "../../../src/rpc/dialing/address-connections.js";
import type { ExchangeClient } from "../../../src/rpc/exchange/exchange-client.js";
import { TransportError } from "../../../src/rpc/transport-errors.js";

const { get } = KvService.method;
const REQUEST = {
  input: { key: "k" },
  headers: { "x-a": "1" },
  timeoutMs: 0,
  signal: new AbortController().signal,
};

test.each([
  [undefined, undefined],
  [0, undefined],
  [-1, undefined],
  [1, 1],
])("a timeout of %s becomes a deadline of %s", async (timeoutMs, deadlineMs) => {
  const call = vi.fn<ExchangeClient["call"]>().mockResolvedValue(new Uint8Array());
  const response = await callByExchange({ call }, get, { ...REQUEST, timeoutMs });
  const { headers, signal } = REQUEST;
  expect(call.mock.calls).toEqual([
    [{ path: "/raftnode.v1.KvService/Get", headers, body: Uint8Array.of(0x0a, 1, 0x6b), deadlineMs, signal }],
  ]);
  expect(response).toMatchObject({ stream: false, message: { $typeName: get.output.typeName } });
});

test.each([
  ["deadline", Code.DeadlineExceeded],
  ["tooLarge", Code.ResourceExhausted],
  ["rejected", Code.Internal],
  ["killed", Code.Unavailable],
] as const)("the failure %s maps to a Connect code and is kept as the cause", async (failure, code) => {
  const cause = new TransportError(failure, "no response");
  await expect(callByExchange({ call: () => Promise.reject(cause) }, get, REQUEST)).rejects.toMatchObject({
    code,
    cause,
  });
});

test("an unencodable request is not sent and is reported as not applied", async () => {
  const call = vi.fn<ExchangeClient["call"]>();
  const sent = callByExchange({ call }, get, { ...REQUEST, input: { maxStalenessMs: -1 } });
  const error = ConnectError.from(await sent.catch((thrown: unknown) => thrown));
  expect(call).not.toHaveBeenCalled();
  expect(error).toMatchObject({
    code: Code.InvalidArgument,
    cause: expect.any(Error),
    details: [{ type: ErrorDetailSchema.typeName }],
  });
  expect(error.findDetails(ErrorDetailSchema)).toMatchObject([
    { reason: "invalidArgument", outcome: ErrorDetail_Outcome.NOT_APPLIED },
  ]);
});
