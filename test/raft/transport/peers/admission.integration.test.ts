// Tests which peers the receiver accepts, using a plain Connect client with handmade headers and bytes. Every rejection gives a
// reason, an envelope is accepted atomically, and the node is unaffected.

import { create, toBinary } from "@bufbuild/protobuf";
import { type Client, Code, ConnectError, createClient } from "@connectrpc/connect";
import { createConnectTransport, createGrpcTransport } from "@connectrpc/connect-node";
import { afterEach, beforeEach, describe, expect, it } from "vitest";
import { ConfChangeV2Schema } from "../../../../src/gen/eraftpb_pb.js";
import { ErrorDetailSchema } from "../../../../src/gen/raftnode/common_pb.js";
import { PlacementCenterService } from "../../../../src/gen/service_pb.js";
import { checkConnection } from "../../../../src/raft/transport/peers/admission.js";
import { encodeMessages } from "../../../../src/raft/transport/wire/envelope.js";
import { errorOf } from "../../../support/calls.js";
import { heartbeat, snapshotMessage } from "../support/doubles.js";
import { startTestNode, type TestNode } from "../support/pair.js";

const HEADERS = { "raft-cluster-id": "test-cluster", "raft-from": "1", "raft-incarnation": "a" };

let node: TestNode;
let client: Client<typeof PlacementCenterService>;

beforeEach(async () => {
  node = await startTestNode({ id: 2n, limits: { maxEnvelopeMessages: 10 } });
  client = createClient(
    PlacementCenterService,
    createConnectTransport({ baseUrl: `http://${node.address}`, httpVersion: "2" }),
  );
});

afterEach(() => node.close());

function post(message: Uint8Array[], headers: Record<string, string> = HEADERS): Promise<unknown> {
  return client.sendRaftMessage({ message }, { headers });
}

const GOOD = encodeMessages([heartbeat(1n, 2n)]);

describe("SendRaftMessage", () => {
  it("accepts an envelope from a gRPC client", async () => {
    const transport = createGrpcTransport({ baseUrl: `http://${node.address}` });
    await createClient(PlacementCenterService, transport).sendRaftMessage(
      { message: GOOD },
      { headers: HEADERS },
    );
    expect(node.inbox.stepped).toHaveLength(1);
  });

  it.each([
    {
      title: "no headers at all",
      headers: {},
      code: Code.InvalidArgument,
      problem: /raft-cluster-id is missing/,
    },
    {
      title: "no sender",
      headers: { "raft-cluster-id": "test-cluster" },
      code: Code.InvalidArgument,
      problem: /raft-from.*missing/,
    },
    ...["0", "-1", "1.5", "one", "18446744073709551616", "01"].map((id) => ({
      title: `the sender ${id}`,
      headers: { ...HEADERS, "raft-from": id },
      code: Code.InvalidArgument,
      problem: /node id in decimal/,
    })),
    {
      title: "another cluster",
      headers: { ...HEADERS, "raft-cluster-id": "other" },
      code: Code.PermissionDenied,
      problem: /belongs to cluster "test-cluster"/,
    },
    {
      title: "this node's own id",
      headers: { ...HEADERS, "raft-from": "2" },
      code: Code.InvalidArgument,
      problem: /two nodes run with one id/,
    },
    {
      title: "a non-member",
      headers: { ...HEADERS, "raft-from": "66" },
      code: Code.PermissionDenied,
      problem: /not a member.*AddLearner/,
    },
  ])("rejects $title", async ({ headers, code, problem }) => {
    node.inbox.admitted = (from) => from === 1n;
    const error = await errorOf(post(GOOD, headers as Record<string, string>));
    expect(error.code).toBe(code);
    expect(error.rawMessage).toMatch(problem);
    expect(node.inbox.stepped).toEqual([]);
    await post(GOOD);
    expect(node.inbox.stepped).toHaveLength(1);
  });

  it("a stopped node responds with Unavailable, not a membership error", async () => {
    Object.assign(node.inbox, { isClosed: true, hasRemoved: () => true });
    const error = await errorOf(post(GOOD));
    expect([error.code, error.rawMessage]).toEqual([Code.Unavailable, "this node has stopped"]);
  });

  it.each([true, false])("notifies a non-member whether it was removed: %s", async (isRemoved) => {
    Object.assign(node.inbox, { admitted: () => false, hasRemoved: (id: bigint) => id === 1n && isRemoved });
    const error = await errorOf(post(GOOD));
    // Nodes of other versions detect their removal by this reason.
    const reasons = error.findDetails(ErrorDetailSchema).map(({ reason }) => reason);
    expect([error.code, reasons]).toEqual([Code.PermissionDenied, isRemoved ? ["notMember"] : []]);
  });

  it("rejects a message whose sender is not the caller", async () => {
    const message = encodeMessages([heartbeat(3n, 2n)]);
    const problem = "is from node 3, but node 1 sent it";
    expect((await errorOf(post(message))).rawMessage).toContain(problem);
    // In an envelope with several groups, each is rejected separately.
    const groups = [{ groupId: 0n, message }];
    const { rejected } = await client.sendRaftMessage({ message: GOOD, groups }, { headers: HEADERS });
    expect(rejected.map(({ error }) => error?.message)).toEqual([expect.stringContaining(problem)]);
    expect(node.inbox.stepped).toHaveLength(1);
  });

  it.each([
    { own: 10, others: [5, 5], fits: true },
    { own: 10, others: [5, 6], fits: false },
    { own: 0, others: [20, 1], fits: false },
    { own: 0, others: Array.from({ length: 20 }, () => 0), fits: true },
    { own: 0, others: Array.from({ length: 21 }, () => 0), fits: false },
  ])("counts the messages of all groups: $own, $others", async ({ own, others, fits }) => {
    const messages = (length: number) => Array.from({ length }, () => GOOD[0] ?? new Uint8Array());
    const groups = others.map((count, nth) => ({ groupId: BigInt(nth) + 1n, message: messages(count) }));
    const posted = client.sendRaftMessage({ message: messages(own), groups }, { headers: HEADERS });
    if (fits) await posted;
    else expect((await errorOf(posted)).code).toBe(Code.ResourceExhausted);
    expect(node.inbox.stepped).toHaveLength(fits ? own : 0);
  });

  it("returns the error that verifyPeer provides, so that a stranger does not hear that it was removed", async () => {
    const strict = await startTestNode({
      id: 3n,
      receiving: { verifyPeer: () => new ConnectError("not yet", Code.Unavailable) },
    });
    Object.assign(strict.inbox, { admitted: () => false, hasRemoved: () => true });
    const transport = createConnectTransport({ baseUrl: `http://${strict.address}`, httpVersion: "2" });
    const own = createClient(PlacementCenterService, transport);
    const error = await errorOf(own.sendRaftMessage({ message: GOOD }, { headers: HEADERS }));
    expect(error).toMatchObject({ code: Code.Unavailable, rawMessage: "not yet" });
  });

  it("rejects a snapshot with a body outside InstallSnapshot", async () => {
    const error = await errorOf(post(encodeMessages([snapshotMessage(1n, 2n, "s-1", 100)])));
    expect(error.rawMessage).toMatch(/InstallSnapshot/);
    await post(encodeMessages([snapshotMessage(1n, 2n, "s-1", 0)]));
    expect(node.inbox.stepped).toHaveLength(1);
  });
});

it.each([
  { allowed: ["a", "b"], presented: ["c", "b"], isAdmitted: true },
  { allowed: ["a", "b"], presented: ["c", "ab", "a.b"], isAdmitted: false },
  { allowed: [], presented: ["a"], isAdmitted: false },
])(
  "a certificate needs one exact match among its names: $presented of $allowed",
  ({ allowed, presented, isAdmitted }) => {
    const connection = {
      remoteAddress: "127.0.0.1",
      isEncrypted: true,
      isCertified: true,
      certificateNames: presented,
    };
    for (const requireTlsOffLoopback of [true, false]) {
      const check = expect(() =>
        checkConnection(connection, { allowedPeerNames: allowed, requireTlsOffLoopback }),
      );
      (isAdmitted ? check.not : check).toThrow("must contain one of the allowed names");
    }
  },
);

describe("SendRaftConfChange", () => {
  it("is unimplemented without a handler", async () => {
    const message = toBinary(ConfChangeV2Schema, create(ConfChangeV2Schema));
    const error = await errorOf(client.sendRaftConfChange({ message }, { headers: HEADERS }));
    expect(error.code).toBe(Code.Unimplemented);
  });

  it("passes only valid changes to the handler and returns its result", async () => {
    const proposed: Uint8Array[] = [];
    const taker = await startTestNode({
      id: 3n,
      proposeConfChange: async (change) => {
        proposed.push(change);
        if (proposed.length > 1) throw new ConnectError("not the leader", Code.FailedPrecondition);
        return new Uint8Array([1, 2, 3]);
      },
    });
    try {
      const transport = createConnectTransport({ baseUrl: `http://${taker.address}`, httpVersion: "2" });
      const own = createClient(PlacementCenterService, transport);
      const message = toBinary(ConfChangeV2Schema, create(ConfChangeV2Schema, { changes: [{ nodeId: 4n }] }));
      expect([...(await own.sendRaftConfChange({ message }, { headers: HEADERS })).confState]).toEqual([
        1, 2, 3,
      ]);
      expect((await errorOf(own.sendRaftConfChange({ message }, { headers: HEADERS }))).code).toBe(
        Code.FailedPrecondition,
      );
      const bad = own.sendRaftConfChange({ message: new Uint8Array([0xff]) }, { headers: HEADERS });
      expect((await errorOf(bad)).code).toBe(Code.InvalidArgument);
      expect(proposed).toHaveLength(2);
    } finally {
      await taker.close();
    }
  });
});
