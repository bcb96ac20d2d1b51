// Every call from a group to its members names the group and keeps its other headers.

import { createClient, createRouterTransport, type HandlerContext } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { KvService } from "../../src/gen/raftnode/kv_pb.js";
import { groupDialer } from "../../src/protocol/group-dialer.js";
import { GROUP_HEADER } from "../../src/raft/transport/headers.js";

test.each([
  [0n, null],
  [7n, "7"],
])("unary and streaming calls identify group %s and keep their headers", async (groupId, named) => {
  const received: (readonly (string | null)[])[] = [];
  const recordHeaders = ({ requestHeader }: HandlerContext): void => {
    received.push([requestHeader.get("own"), requestHeader.get(GROUP_HEADER)]);
  };
  const transport = createRouterTransport((router) =>
    router.service(KvService, {
      exists: (_, context) => {
        recordHeaders(context);
        return {};
      },
      async *watch(_, context) {
        recordHeaders(context);
        yield {};
      },
    }),
  );
  const dialled: string[] = [];
  const note = (how: string) => (address: string) => {
    dialled.push(`${how} ${address}`);
    return transport;
  };
  const plain = { dial: note("dial"), neverSent: (error: unknown) => error === "never" };
  for (const peers of [plain, { ...plain, dialAnew: note("anew") }]) {
    const dialer = groupDialer(peers, groupId);
    expect(["never", "perhaps"].filter((error) => dialer.neverSent(error))).toEqual(["never"]);
    for (const open of [dialer.dial, dialer.dialAnew ?? dialer.dial]) {
      const client = createClient(KvService, open("node-2:7000"));
      const options = { headers: { own: "stays" } };
      await client.exists({}, options);
      for await (const _ of client.watch({}, options));
    }
  }
  expect(received).toEqual(Array(8).fill(["stays", named]));
  expect(dialled).toEqual(["dial", "dial", "dial", "anew"].map((how) => `${how} node-2:7000`));
});
