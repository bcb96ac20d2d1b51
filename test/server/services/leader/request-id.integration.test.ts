// A call has one id in its response, in its error, and in the logs of the nodes that handled it.

import { type ConnectRouter, createClient } from "@connectrpc/connect";
import { expect, onTestFinished, test } from "vitest";
import { KvService } from "../../../../src/gen/raftnode/kv_pb.js";
import { ConnectDialer } from "../../../../src/protocol/connect-dialer.js";
import { errorDetail } from "../../../../src/protocol/connect-errors.js";
import { RaftNodeError } from "../../../../src/raft/runtime/errors.js";
import { callUnary } from "../../../../src/rpc/dialing/unary.js";
import { LeaderCalls } from "../../../../src/server/services/leader/leader-calls.js";
import { systemClock } from "../../../../src/util/system-clock.js";
import { RecordingLogger } from "../../../raft/transport/support/doubles.js";
import { serve, transportTo } from "../../../support/calls.js";

/** Starts a node whose Set accepts only the key "fine". With `leaderAddress`, it forwards all calls there. */
async function startNode(id: bigint, leaderAddress?: string) {
  const logger = new RecordingLogger();
  const dialer = new ConnectDialer();
  const isLeader = leaderAddress === undefined;
  const node = { id, isLeader, leaderId: 1n, leaderAddress, readIndex: async () => 1n, on: () => () => {} };
  const calls = new LeaderCalls({ node, dialer, clock: systemClock, logger });
  const routes = (router: ConnectRouter) => {
    router.service(KvService, {
      set: (request, context) =>
        calls.write(context, {
          here: async () => {
            if (request.key !== "fine") throw new RaftNodeError("invalidArgument", "not that key");
            return { revision: 7n };
          },
          there: (transport, call) => callUnary(transport, KvService.method.set, request, call),
        }),
    });
  };
  onTestFinished(() => dialer.close());
  return { ...(await serve(routes)), logger };
}

async function setUp() {
  const leader = await startNode(1n);
  const follower = await startNode(2n, leader.address);

  const client = createClient(KvService, transportTo(follower));
  const failureOf = async (requestId?: string) => {
    const headers = requestId === undefined ? {} : { "x-request-id": requestId };
    return errorDetail(await client.set({ key: "bad" }, { headers }).catch((error: unknown) => error));
  };
  return { leader, follower, client, failureOf };
}

test("the client's id is returned in the response and forwarded to the leader", async () => {
  const { leader, follower, client, failureOf } = await setUp();
  let returned: string | null = null;
  await client.set(
    { key: "fine" },
    {
      headers: { "x-request-id": "order-7" },
      onHeader: (headers) => (returned = headers.get("x-request-id")),
    },
  );
  expect(returned).toBe("order-7");
  expect(await failureOf("order-8")).toMatchObject({ reason: "invalidArgument", requestId: "order-8" });
  for (const { logger } of [leader, follower]) {
    expect(logger.lines).toContainEqual(
      expect.objectContaining({
        fields: { requestId: "order-8", method: "KvService/Set", reason: "invalidArgument" },
      }),
    );
  }
});

test.each([undefined, "two words", "x".repeat(129)])(
  "the node generates an id if the client sent no valid one (%s)",
  async (given) => {
    const { leader, follower, failureOf } = await setUp();
    const requestId = (await failureOf(given))?.requestId;
    expect(requestId).toMatch(/^[0-9a-f]{16}$/);
    for (const { logger } of [leader, follower]) {
      expect(logger.lines).toContainEqual(
        expect.objectContaining({ fields: expect.objectContaining({ requestId }) }),
      );
    }
  },
);
