// The sender of every call and envelope is verified, even when many share a stream. Nothing is learned from a rejected
// caller.

import { create, toBinary } from "@bufbuild/protobuf";
import { type Client, Code, ConnectError, createClient, type Transport } from "@connectrpc/connect";
import { createAsyncIterable } from "@connectrpc/connect/protocol";
import { createConnectTransport } from "@connectrpc/connect-node";
import { afterAll, beforeAll, expect, it, onTestFinished } from "vitest";
import { ConfChangeV2Schema } from "../../../../src/gen/eraftpb_pb.js";
import { PlacementCenterService, WriteResponseSchema } from "../../../../src/gen/service_pb.js";
import { DEFAULT_TRANSPORT_LIMITS } from "../../../../src/raft/transport/limits.js";
import { encodeMessages } from "../../../../src/raft/transport/wire/envelope.js";
import { callByExchange } from "../../../../src/rpc/dialing/address-connections.js";
import { ExchangeClient } from "../../../../src/rpc/exchange/exchange-client.js";
import { Http2Session } from "../../../../src/rpc/sessions/http2-session.js";
import { connectErrorOf } from "../../../../src/rpc/wire/call-error.js";
import { heartbeat, snapshotMessage, systemClock } from "../support/doubles.js";
import { startTestNode, type TestNode } from "../support/pair.js";

type Service = typeof PlacementCenterService;
type Rpc = keyof Service["method"];
type Headers = Readonly<Record<string, string>>;

const RPCS: Readonly<Record<Rpc, (client: Client<Service>, headers: Headers) => Promise<unknown>>> = {
  sendRaftMessage: (client, headers) =>
    client.sendRaftMessage({ message: encodeMessages([heartbeat(1n, 2n)]) }, { headers }),
  streamRaftMessages: async (client, headers) => {
    const envelope = { message: encodeMessages([heartbeat(1n, 2n)]) };
    const requests = createAsyncIterable([{ envelope, confirm: true }]);
    for await (const { error } of client.streamRaftMessages(requests, { headers }))
      if (error) throw connectErrorOf(error);
  },
  sendRaftCommand: (client, headers) => client.sendRaftCommand({}, { headers }),
  sendKeyedCommand: (client, headers) => client.sendKeyedCommand({}, { headers }),
  getKeyedResult: (client, headers) => client.getKeyedResult({}, { headers }),
  sendRaftConfChange: (client, headers) =>
    client.sendRaftConfChange(
      { message: toBinary(ConfChangeV2Schema, create(ConfChangeV2Schema)) },
      { headers },
    ),
  installSnapshot: (client, headers) => client.installSnapshot(snapshotWithoutBody(), { headers }),
};

async function* snapshotWithoutBody() {
  const [message = new Uint8Array()] = encodeMessages([snapshotMessage(1n, 2n, "", 0)]);
  yield { part: { case: "header" as const, value: { message } } };
}

const FROM_ONE = {
  "raft-cluster-id": "test-cluster",
  "raft-from": "1",
  "raft-incarnation": "i",
  "raft-address": "one:1",
};
/** Tools, which are not nodes, may also request a membership change. */
const CALLERS = {
  "a member": { headers: FROM_ONE, refusal: undefined, isOfCluster: true },
  "a member without optional headers": {
    headers: { "raft-cluster-id": "test-cluster", "raft-from": "1" },
    refusal: undefined,
    isOfCluster: true,
  },
  "a node of another cluster": {
    headers: { ...FROM_ONE, "raft-cluster-id": "other" },
    refusal: Code.PermissionDenied,
    isOfCluster: false,
  },
  "a node without a cluster id": {
    headers: { "raft-from": "1" },
    refusal: Code.InvalidArgument,
    isOfCluster: false,
  },
  "a node without an id": {
    headers: { "raft-cluster-id": "test-cluster" },
    refusal: Code.InvalidArgument,
    isOfCluster: true,
  },
  "a node that expects another receiver": {
    headers: { ...FROM_ONE, "raft-to": "3" },
    refusal: Code.InvalidArgument,
    isOfCluster: true,
  },
  "a node with the receiver's id": {
    headers: { ...FROM_ONE, "raft-from": "2" },
    refusal: Code.InvalidArgument,
    isOfCluster: true,
  },
} as const;
type Caller = (typeof CALLERS)[keyof typeof CALLERS];

/** The state that may change between two calls of one caller. */
const state = { isMember: true, problem: "" };
const received: string[] = [];
const learned: string[] = [];
const takeCommand = async () => {
  received.push("a command");
  return create(WriteResponseSchema);
};
const HANDLERS = {
  takeCommand,
  keyed: {
    takeCommand,
    resultAt: () => {
      received.push("a query for a result");
      return "none" as const;
    },
  },
  proposeConfChange: async () => {
    received.push("a change");
    return new Uint8Array();
  },
};

let node: TestNode;
let channels: Channels;

interface Channels {
  readonly session: Http2Session;
  readonly alone: Transport;
}

function channelsTo({ address }: TestNode): Channels {
  const baseUrl = `http://${address}`;
  const limits = { ...DEFAULT_TRANSPORT_LIMITS, closeGraceMs: 50 };
  return {
    session: new Http2Session({ authority: baseUrl, clock: systemClock, random: () => 0, limits }),
    alone: createConnectTransport({ baseUrl, httpVersion: "2" }),
  };
}

const cleanups: (() => Promise<void>)[] = [];

beforeAll(async () => {
  node = await startTestNode(
    {
      id: 2n,
      receiving: {
        ...HANDLERS,
        verifyPeer: () => (state.problem === "" ? undefined : state.problem),
        learnAddress: (id, address) => learned.push(`${id} at ${address}`),
        observeIncarnation: (id, incarnation) => learned.push(`${id} is ${incarnation}`),
      },
    },
    (close) => cleanups.push(close),
  );
  node.inbox.admitted = () => state.isMember;
  channels = channelsTo(node);
});

afterAll(async () => {
  await channels.session.close();
  for (const cleanup of cleanups) await cleanup();
});

/** Returns two clients: one with a stream per call, and one whose unary calls share a stream. */
function clientsOf(
  headers: Headers,
  { session, alone }: Channels = channels,
): Readonly<Record<"alone" | "shared", Client<Service>>> {
  const exchange = new ExchangeClient({
    source: session,
    clock: systemClock,
    maxResponseBytes: 10_000,
  });
  onTestFinished(() => exchange.close());
  const shared: Transport = {
    unary: (method, signal, timeoutMs, _headers, input) =>
      callByExchange(exchange, method, { signal, timeoutMs, headers, input }),
    stream: (...call) => alone.stream(...call),
  };
  return {
    alone: createClient(PlacementCenterService, alone),
    shared: createClient(PlacementCenterService, shared),
  };
}

async function refusalOf(work: Promise<unknown>): Promise<Code | undefined> {
  try {
    await work;
    return undefined;
  } catch (error) {
    return ConnectError.from(error).code;
  }
}

function expectedOf(rpc: string, { refusal, isOfCluster }: Caller): Code | undefined {
  if (rpc === "sendRaftConfChange") return isOfCluster ? undefined : refusal;
  return refusal ?? (state.isMember && state.problem === "" ? undefined : Code.PermissionDenied);
}

function rejectedRequests(): number {
  return Object.values(node.transport.metrics().rejectedRequests).reduce((sum, count) => sum + count, 0);
}

const ACCEPTED = { isMember: true, problem: "" };
const REMOVED = { isMember: false, problem: "" };
const EXCHANGED = { isMember: true, problem: "it has another data folder" };
/** This sequence covers the transitions between the states. */
const STATES = [EXCHANGED, EXCHANGED, REMOVED, REMOVED, ACCEPTED, ACCEPTED, REMOVED, EXCHANGED, ACCEPTED];

const CASES = Object.entries(RPCS).flatMap(([rpc, call]) =>
  Object.entries(CALLERS).flatMap(([name, caller]) =>
    (["alone", "shared"] as const).map((channel) => [rpc, name, channel, call, caller] as const),
  ),
);

it.each(CASES)("%s authorizes every call of %s (stream: %s)", async (rpc, _, channel, call, caller) => {
  const client = clientsOf(caller.headers)[channel];
  for (const next of caller.refusal === undefined ? STATES : [ACCEPTED, ACCEPTED]) {
    Object.assign(state, next);
    for (const list of [received, learned, node.inbox.stepped]) list.length = 0;
    const expected = expectedOf(rpc, caller);
    const before = rejectedRequests();
    expect(await refusalOf(call(client, caller.headers))).toBe(expected);
    expect(received.length + node.inbox.stepped.length).toBe(expected === undefined ? 1 : 0);
    // A snapshot names its group only after its sender has been admitted.
    const isAdmitted = expected === undefined || (rpc === "installSnapshot" && next === REMOVED);
    const isRecorded = isAdmitted && rpc !== "sendRaftConfChange" && "raft-address" in caller.headers;
    expect(learned).toEqual(isRecorded ? ["1 is i", "1 at one:1"] : []);
    expect(rejectedRequests() - before).toBe(isAdmitted || rpc === "sendRaftConfChange" ? 0 : 1);
  }
});

it.each(Object.entries(RPCS))(
  "%s is served only over connections that are allowed for peers",
  async (_, call) => {
    received.length = 0;
    const strict = await startTestNode({ id: 2n, allowedPeerNames: ["node-1"], receiving: HANDLERS });
    const toStrict = channelsTo(strict);
    onTestFinished(() => toStrict.session.close());
    for (const [channel, client] of Object.entries(clientsOf(FROM_ONE, toStrict))) {
      for (const attempt of ["first", "second"]) {
        expect(await refusalOf(call(client, FROM_ONE)), `the ${attempt} call, ${channel}`).toBe(
          Code.PermissionDenied,
        );
      }
    }
    expect(received.length + strict.inbox.stepped.length).toBe(0);
  },
);
