// Two nodes on the loopback, which are closed after each test, and the parts of a snapshot stream.

import { create } from "@bufbuild/protobuf";
import { type Client, type Code, ConnectError, createClient } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-node";
import type { Message } from "../../../../src/gen/eraftpb_pb.js";
import {
  type InstallSnapshotRequest,
  InstallSnapshotRequestSchema,
  PlacementCenterService,
} from "../../../../src/gen/service_pb.js";
import { encodeMessages } from "../../../../src/raft/transport/wire/envelope.js";
import { introduce, startTestNode, type TestNode, type TestNodeOptions } from "../support/pair.js";

export const MiB = 1024 * 1024;

export async function pair(limits: TestNodeOptions["limits"] = {}): Promise<[TestNode, TestNode]> {
  const both = [await startTestNode({ id: 1n, limits }), await startTestNode({ id: 2n, limits })] as const;
  introduce(...both);
  return [...both];
}

/** The length is prime, so that consecutive chunks differ. */
const PATTERN = Uint8Array.from({ length: 251 }, (_, at) => at);

export function body(bytes: number): Uint8Array {
  return Buffer.alloc(bytes, PATTERN);
}

export function clientOf(node: TestNode): Client<typeof PlacementCenterService> {
  return createClient(
    PlacementCenterService,
    createConnectTransport({ baseUrl: `http://${node.address}`, httpVersion: "2" }),
  );
}

export const HEADERS = { "raft-cluster-id": "test-cluster", "raft-from": "1" };

export function header(message: Message, probe = false): InstallSnapshotRequest {
  const [encoded] = encodeMessages([message]);
  return create(InstallSnapshotRequestSchema, {
    part: { case: "header", value: { message: encoded ?? new Uint8Array(0), probe } },
  });
}

export function chunk(offset: number, data: Uint8Array): InstallSnapshotRequest {
  return create(InstallSnapshotRequestSchema, {
    part: { case: "chunk", value: { offset: BigInt(offset), data } },
  });
}

export async function codeOf(work: Promise<unknown>): Promise<Code | "accepted"> {
  try {
    await work;
  } catch (error) {
    return ConnectError.from(error).code;
  }
  return "accepted";
}

export async function* stream(
  ...parts: readonly InstallSnapshotRequest[]
): AsyncGenerator<InstallSnapshotRequest> {
  yield* parts;
}
