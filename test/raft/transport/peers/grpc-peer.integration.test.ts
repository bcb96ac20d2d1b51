// Tests a peer served by @grpc/grpc-js with mutual TLS, which is later replaced by a real node.

import { fromBinary } from "@bufbuild/protobuf";
import { type Metadata, Server, ServerCredentials } from "@grpc/grpc-js";
import { expect, onTestFinished, test } from "vitest";
import { MessageSchema } from "../../../../src/gen/eraftpb_pb.js";
import { SendRaftMessageRequestSchema } from "../../../../src/gen/service_pb.js";
import { createConnectTransport } from "../../../../src/raft/connect-transport.js";
import { SEND_RAFT_MESSAGE_PATH } from "../../../../src/raft/transport/carriers/carrier.js";
import { MemorySnapshots } from "../../../../src/testing/memory-snapshots.js";
import { RecordingInbox } from "../../../../src/testing/recording-inbox.js";
import { createAuthority, type Identity } from "../support/certificates.js";
import { append, heartbeat, snapshotMessage } from "../support/doubles.js";
import { startTestNode } from "../support/pair.js";

interface Received {
  readonly metadata: Metadata;
  readonly message: readonly Uint8Array[];
}

const authority = createAuthority("peers");

async function grpcPeer({ cert, key, ca }: Identity) {
  const received: Received[] = [];
  /** Requests with appends that are in flight. */
  let inFlight = 0;
  let mostAtOnce = 0;
  const server = new Server();
  server.addService(
    {
      sendRaftMessage: {
        path: SEND_RAFT_MESSAGE_PATH,
        requestStream: false,
        responseStream: false,
        requestSerialize: () => Buffer.alloc(0),
        requestDeserialize: (bytes: Buffer) => fromBinary(SendRaftMessageRequestSchema, bytes),
        responseSerialize: () => Buffer.alloc(0),
        responseDeserialize: () => ({}),
      },
    },
    {
      sendRaftMessage: (
        { metadata, request }: { metadata: Metadata; request: { message: Uint8Array[] } },
        respond: (error: null, response: object) => void,
      ) => {
        received.push({ metadata, message: request.message });
        const appends = request.message.some((bytes) => fromBinary(MessageSchema, bytes).entries.length > 0)
          ? 1
          : 0;
        inFlight += appends;
        mostAtOnce = Math.max(mostAtOnce, inFlight);
        setImmediate(() => {
          inFlight -= appends;
          respond(null, {});
        });
      },
    },
  );
  const pair = { private_key: Buffer.from(key), cert_chain: Buffer.from(cert) };
  const credentials = ServerCredentials.createSsl(Buffer.from(ca), [pair], true);
  const port = await new Promise<number>((resolve, reject) => {
    server.bindAsync("127.0.0.1:0", credentials, (error, bound) =>
      error === null ? resolve(bound) : reject(error),
    );
  });
  const messages = () =>
    received.flatMap(({ message }) => message.map((bytes) => fromBinary(MessageSchema, bytes)));
  return { port, received, messages, mostAtOnce: () => mostAtOnce, stop: () => server.forceShutdown() };
}

test("a gRPC peer gets headers, token and ordered appends, and can become a node", async () => {
  const identity = authority.issue("node");
  const peer = await grpcPeer(identity);
  onTestFinished(peer.stop);
  const inbox = new RecordingInbox(1n);
  const snapshots = new MemorySnapshots();
  const transport = createConnectTransport({
    id: 1n,
    clusterId: "test-cluster",
    inbox,
    snapshots,
    advertisedAddress: "127.0.0.1:1",
    tls: () => identity,
    authorization: () => "Bearer of-a-peer",
    limits: { backoffMinMs: 5, backoffMaxMs: 10, closeGraceMs: 50, envelopeDeadlineMs: 20_000 },
  });
  onTestFinished(() => transport.close());
  transport.setMembers(new Map([[2n, `127.0.0.1:${peer.port}`]]));

  const indexes = Array.from({ length: 50 }, (_, index) => BigInt(index));
  for (const index of indexes) transport.send([append(1n, 2n, index, 20_000), heartbeat(1n, 2n)]);
  const appended = () => peer.messages().filter(({ entries }) => entries.length > 0);
  await expect.poll(() => appended().length).toBe(indexes.length);
  expect(appended().map(({ index }) => index)).toEqual(indexes);
  // Each request has its own stream, so concurrent ones could overtake each other.
  expect(peer.mostAtOnce()).toBe(1);
  expect(peer.received[0]?.metadata.getMap()).toMatchObject({
    "raft-cluster-id": "test-cluster",
    "raft-from": "1",
    authorization: "Bearer of-a-peer",
  });

  // The peer has no stream for snapshot bodies, and this snapshot has no body.
  transport.send([snapshotMessage(1n, 2n, "s", 0)]);
  await inbox.until(({ snapshotReports }) => snapshotReports.length === 1);
  expect(inbox.snapshotReports).toEqual([{ id: 2n, delivered: true }]);
  expect(peer.messages().at(-1)?.snapshot?.metadata?.index).toBe(9n);

  peer.stop();
  const node = await startTestNode({ id: 2n, port: peer.port, identity: () => identity });
  while (node.inbox.stepped.length === 0) {
    transport.send([heartbeat(1n, 2n)]);
    await new Promise((resolve) => setTimeout(resolve, 5));
  }
  expect(node.inbox.stepped[0]).toMatchObject({ from: 1n, to: 2n });
});
