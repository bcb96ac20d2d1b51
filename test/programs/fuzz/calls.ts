// Fuzzers of well-formed HTTP/2. They call every RPC over gRPC, gRPC-Web and Connect with hostile messages and framing, as an
// anonymous caller, with a wrong token, as a client, as a fake peer and as a peer.

import { type ClientHttp2Session, connect as connectHttp2 } from "node:http2";
import { gzipSync } from "node:zlib";
import type { DescMessage, DescMethod } from "@bufbuild/protobuf";
import { ConfChangeV2Schema, MessageSchema } from "../../../src/gen/eraftpb_pb.js";
import { AccessService } from "../../../src/gen/raftnode/access_pb.js";
import { RaftAdminService } from "../../../src/gen/raftnode/admin_pb.js";
import { RaftClientService } from "../../../src/gen/raftnode/client_pb.js";
import { DatabaseService } from "../../../src/gen/raftnode/database_pb.js";
import { RaftDiscoveryService } from "../../../src/gen/raftnode/discovery_pb.js";
import { RaftHostService } from "../../../src/gen/raftnode/host_pb.js";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { RaftMetricsService } from "../../../src/gen/raftnode/metrics_pb.js";
import { TableService } from "../../../src/gen/raftnode/tables_pb.js";
import { MembershipContextSchema, SnapshotDescriptorSchema } from "../../../src/gen/records/raft_pb.js";
import { PlacementCenterService } from "../../../src/gen/service_pb.js";
import { rolesFor } from "../../../src/server/services/access/access-policy.js";
import { NO_LOCAL_TOKEN } from "../../../src/server/services/access/access-tokens.js";
import type { Random } from "../../../src/testing/time/random.js";
import type { Identity } from "../../raft/transport/support/certificates.js";
import { type Fuzzer, type FuzzInput, shown } from "./fuzzer.js";
import { CLIENT } from "./handshakes.js";
import { anyMessage, anyString, anyUint64, type Grammar, randomBytes } from "./hostile.js";
import { CLUSTER_ID, NODE_ID, type Target } from "./target.js";

/** The methods of all services except CallService, which has its own fuzzers. */
export const METHODS: readonly DescMethod[] = [
  PlacementCenterService,
  KvService,
  RaftClientService,
  DatabaseService,
  RaftAdminService,
  TableService,
  RaftDiscoveryService,
  AccessService,
  RaftHostService,
  RaftMetricsService,
].flatMap((service) => service.methods);
const PEER_METHODS: readonly DescMethod[] = PlacementCenterService.methods;
export const CALL_MS = 1_500;
/** Enough for the longest refusal, whose status comes before its details. */
const END_CHARACTERS = 2_000;
const FAILED_AT_THE_END = /"error":|grpc-status: ?[1-9]/;
/** The voters that the fuzzer impersonates. */
export const PRETENDED_PEERS: readonly bigint[] = [NODE_ID + 1n, NODE_ID + 2n];
const UNKNOWN_PEER = 9n;

const INSIDES: Grammar["insides"] = new Map<string, DescMessage>([
  ["raftnode.v1.SendRaftMessageRequest.message", MessageSchema],
  ["raftnode.v1.SnapshotHeader.message", MessageSchema],
  ["raftnode.v1.SendRaftConfChangeRequest.message", ConfChangeV2Schema],
  ["eraftpb.Snapshot.data", SnapshotDescriptorSchema],
  ["eraftpb.ConfChangeV2.context", MembershipContextSchema],
]);
export const UNCONSTRAINED: Grammar = { insides: INSIDES, likely: new Map() };
const FEW = [0n, 1n, 2n, 3n, 4n, 5n];

/** Generates messages that a node accepts, because they seem to come from a member and are addressed to it. */
function grammarFrom(from: bigint): Grammar {
  const likely = new Map([
    ["eraftpb.Message.to", [NODE_ID]],
    ["eraftpb.Message.from", [from]],
    ...["term", "log_term", "index", "commit", "commit_term", "reject_hint", "request_snapshot"].map(
      (field) => [`eraftpb.Message.${field}`, FEW] as const,
    ),
    ["eraftpb.Entry.term", FEW],
    ["eraftpb.Entry.index", FEW],
    ["eraftpb.SnapshotMetadata.index", FEW],
    ["eraftpb.SnapshotMetadata.term", FEW],
  ] as const);
  return { insides: INSIDES, likely };
}

/** The methods that clients may call. */
export const CLIENT_METHODS: readonly DescMethod[] = [...KvService.methods, ...RaftClientService.methods];

const CONTENT_TYPES = [
  "application/grpc",
  "application/grpc+proto",
  "application/grpc+json",
  "application/grpc-web",
  "application/grpc-web+proto",
  "application/proto",
  "application/json",
  "application/connect+proto",
  "application/connect+json",
  "text/plain",
  "",
  "application/grpc+thrift",
];

interface Call {
  readonly path: string;
  readonly headers: { readonly [name: string]: string };
  readonly body: Buffer;
}

export const unauthenticatedFuzzer: Fuzzer = {
  name: "unauthenticated calls",
  source: "unauthorized",
  sendInput: (random, target) => {
    const authorization = anyAuthorization(random, target);
    return send(
      target,
      anyCall(random, random.pick(METHODS), { ...(authorization !== "" && { authorization }) }),
    );
  },
};

export const clientFuzzer: Fuzzer = {
  name: "client calls",
  source: "client",
  sendInput: (random, target) =>
    send(
      target,
      anyCall(random, random.pick(random.chance(0.8) ? CLIENT_METHODS : METHODS), {
        authorization: `Bearer ${target.tokens.client}`,
      }),
    ),
};

/** Has the peer token, but a foreign cluster id or an invalid node id. */
export const wrongPeerFuzzer: Fuzzer = {
  name: "calls of invalid peers",
  source: "unauthorized",
  sendInput: (random, target) => {
    const isForeign = random.chance(0.5);
    return send(
      target,
      anyCall(
        random,
        random.pick(PEER_METHODS.filter(({ localName }) => localName !== "sendRaftConfChange")),
        {
          authorization: `Bearer ${target.tokens.peer}`,
          "raft-cluster-id": isForeign ? random.pick(["other", "", "fuzz2", "FUZZ"]) : CLUSTER_ID,
          "raft-from": isForeign ? "2" : random.pick(["1", "0", "-1", "18446744073709551616", "x", ""]),
          "raft-incarnation": anyHeader(random),
          "raft-address": random.pick([`127.0.0.1:${target.listenPort}`, "x", ""]),
        },
        grammarFrom(2n),
      ),
    );
  },
};

export const peerFuzzer: Fuzzer = {
  name: "calls of faulty members",
  source: "peer",
  sendInput: (random, target) => {
    // An unknown peer may have joined while this node was away.
    const from = random.pick([...PRETENDED_PEERS, UNKNOWN_PEER]);
    const headers = {
      authorization: `Bearer ${target.tokens.peer}`,
      "raft-cluster-id": CLUSTER_ID,
      "raft-from": String(from),
      "raft-incarnation": random.pick(["one", "two"]),
      "raft-address": random.pick(target.peerAddresses),
    };
    return send(target, anyCall(random, random.pick(PEER_METHODS), headers, grammarFrom(from)));
  },
};

/** Clients with a certificate from the cluster's CA whose names are not on the list of peers. */
export const certifiedClientFuzzer: Fuzzer = {
  name: "clients that pose as peers",
  source: "unauthorized",
  sendInput: (random, target) => {
    const headers = { "raft-cluster-id": CLUSTER_ID, "raft-from": "2", "raft-incarnation": "one" };
    return send(target, anyCall(random, random.pick(PEER_METHODS), headers, grammarFrom(2n)), CLIENT);
  },
};

const CLOSED_TO_GUESTS = METHODS.filter((method) =>
  rolesFor(method).every((role) => role === "admin" || role === "peer"),
);

/** Callers of a node with `expose` but no tokens, whose invented tokens make it ask its members. */
export const guestFuzzer: Fuzzer = {
  name: "guests that pose as operators or peers",
  source: "unauthorized",
  sendInput: (random, target) => {
    const invented = [NO_LOCAL_TOKEN, `pcl_${anyHeader(random)}`].map((token) => `Bearer ${token}`);
    const authorization = random.pick([...invented, anyAuthorization(random, target)]);
    const headers = { "raft-cluster-id": CLUSTER_ID, "raft-from": "2", "raft-incarnation": "one" };
    const all = { ...headers, ...(authorization !== "" && { authorization }) };
    return send(target, anyCall(random, random.pick(CLOSED_TO_GUESTS), all, grammarFrom(2n)));
  },
};

const UNFINISHED_STREAMS = 20;
const UNFINISHED_BYTES = 8 * 1024 * 1024;
const PIECE = Buffer.alloc(64 * 1024);

/**
 * Sends large unauthenticated requests whose last byte never arrives. They cannot be authorized before they end, and all use
 * memory.
 */
export const unfinishedCallFuzzer: Fuzzer = {
  name: "unfinished requests",
  source: "unauthorized",
  async sendInput(random, { listenPort }) {
    const session = connectHttp2(`http://127.0.0.1:${listenPort}`);
    session.on("error", () => undefined);
    const types = Array.from({ length: UNFINISHED_STREAMS }, () => random.pick(CONTENT_TYPES));
    for (const type of types) {
      const { parent, name } = random.pick(METHODS);
      const headers = { "content-type": type, te: "trailers", ":path": `/${parent.typeName}/${name}` };
      const stream = session.request({ ":method": "POST", ...headers });
      stream.on("error", () => undefined).resume();
      // This frame header announces more bytes than will be sent.
      if (/grpc|connect/.test(type)) stream.write(Buffer.from([0, 0, 255, 255, 255]));
      for (let bytes = 0; bytes < UNFINISHED_BYTES; bytes += PIECE.length) stream.write(PIECE);
    }
    await new Promise((resolve) => setTimeout(resolve, CALL_MS));
    session.destroy();
    return { description: types.join(", "), accepted: false };
  },
};

/** Returns an invalid authorization header. */
export function anyAuthorization(random: Random, { tokens }: Target): string {
  return random.pick(["", "Bearer", "Bearer pct_wrong", `Bearer ${tokens.client}x`, anyHeader(random)]);
}

function anyHeader(random: Random): string {
  return anyString(random)
    .replace(/[^\x21-\x7e]/g, "?")
    .slice(0, 200);
}

/** Half of all calls are valid except for their messages, because only those get past the framing. */
function anyCall(random: Random, method: DescMethod, more: Call["headers"], grammar = UNCONSTRAINED): Call {
  if (random.chance(0.5)) return wellFramedCall(random, method, more, grammar);
  const type = random.pick(CONTENT_TYPES);
  const headers: { [name: string]: string } = { "content-type": type, te: "trailers", ...more };
  if (random.chance(0.2))
    headers["grpc-timeout"] = random.pick(["1m", "1S", "0n", "99999999H", "-1S", "x", ""]);
  if (random.chance(0.2)) headers["connect-timeout-ms"] = random.pick(["0", "1", "99999999999", "-1", "x"]);
  if (random.chance(0.2)) headers["grpc-encoding"] = random.pick(["gzip", "identity", "br", "x", ""]);
  if (random.chance(0.1)) headers["content-encoding"] = random.pick(["gzip", "x"]);
  if (random.chance(0.1)) headers["connect-protocol-version"] = random.pick(["1", "2", ""]);
  const path = random.chance(0.97)
    ? `/${method.parent.typeName}/${method.name}`
    : random.pick([
        "/",
        "*",
        "//",
        `/${method.parent.typeName}/`,
        `/${method.parent.typeName}/Nothing`,
        "/%2e%2e/x",
      ]);
  return { path, headers, body: anyBody(random, method, type, grammar) };
}

function wellFramedCall(random: Random, method: DescMethod, more: Call["headers"], grammar: Grammar): Call {
  const path = `/${method.parent.typeName}/${method.name}`;
  const isUnary = method.methodKind === "unary";
  const count = method.methodKind === "client_streaming" ? random.int(1, 5) : 1;
  const messages = Array.from({ length: count }, () => anyMessage(random, method.input, grammar));
  if (isUnary && random.chance(0.5)) {
    return { path, headers: { "content-type": "application/proto", ...more }, body: Buffer.concat(messages) };
  }
  const frames = messages.map((message) => {
    const head = Buffer.alloc(5);
    head.writeUInt32BE(message.length, 1);
    return Buffer.concat([head, message]);
  });
  return {
    path,
    headers: { "content-type": "application/grpc", te: "trailers", ...more },
    body: Buffer.concat(frames),
  };
}

function anyBody(random: Random, method: DescMethod, type: string, grammar: Grammar): Buffer {
  if (random.chance(0.05)) return randomBytes(random, 2_000);
  if (type.includes("json")) return Buffer.from(anyJson(random, 0));
  const messages = Array.from({ length: random.chance(0.9) ? 1 : random.int(0, 6) }, () =>
    anyMessage(random, method.input, grammar),
  );
  if (type === "application/proto") return Buffer.concat(messages);
  return Buffer.concat(messages.map((message) => framed(random, message)));
}

/** Prefixes a message with a flags byte and a length, either of which may be wrong. */
function framed(random: Random, message: Buffer): Buffer {
  const isBomb = random.chance(0.01);
  const isZipped = isBomb || random.chance(0.05);
  const payload = isZipped ? gzipSync(isBomb ? Buffer.alloc(64 * 1024 * 1024) : message) : message;
  const head = Buffer.alloc(5);
  head[0] = random.chance(0.9) ? Number(isZipped) : random.pick([1, 2, 3, 128, 255]);
  head.writeUInt32BE(
    random.chance(0.93) ? payload.length : random.pick([0, 1, payload.length + 1, 2 ** 31, 2 ** 32 - 1]),
    1,
  );
  return Buffer.concat([head, payload]);
}

function anyJson(random: Random, depth: number): string {
  const deep = random.chance(0.02) ? 50_000 : 0;
  if (deep > 0) return "[".repeat(deep);
  const names = [
    "key",
    "value",
    "range",
    "prefix",
    "message",
    "nodeId",
    "writeId",
    "compare",
    "success",
    "consistency",
    "__proto__",
    "toString",
  ];
  switch (random.int(0, depth > 3 ? 5 : 7)) {
    case 0:
      return JSON.stringify(anyString(random));
    case 1:
      return random.pick(["null", "true", "1e999", "-1", "NaN", "1.5", "0x1", ""]);
    case 2:
      return `"${anyUint64(random)}"`;
    case 3:
      return String(anyUint64(random));
    case 4:
      return JSON.stringify(randomBytes(random, 20).toString("base64"));
    case 5:
      return `[${Array.from({ length: random.int(0, 4) }, () => anyJson(random, depth + 1)).join(",")}]`;
    default:
      return `{${Array.from({ length: random.int(0, 5) }, () => `"${random.pick(names)}":${anyJson(random, depth + 1)}`).join(",")}}`;
  }
}

const sessions = new Map<number, ClientHttp2Session>();

export function sessionTo(port: number, identity?: Identity): ClientHttp2Session {
  const known = sessions.get(port);
  if (known !== undefined && !known.closed && !known.destroyed) return known;
  const session = connectHttp2(`${identity === undefined ? "http" : "https"}://127.0.0.1:${port}`, identity);
  session.on("error", () => undefined);
  session.unref();
  sessions.set(port, session);
  return session;
}

/** Resolves when the call ends, is reset or times out. Streaming responses are abandoned. */
async function send(
  { listenPort }: Target,
  { path, headers, body }: Call,
  identity?: Identity,
): Promise<FuzzInput> {
  const accepted = await new Promise<boolean>((resolve) => {
    let isGood = false;
    let isCut = false;
    const session = sessionTo(listenPort, identity);
    const late = setTimeout(() => {
      isCut = true;
      stream.close();
    }, CALL_MS);
    const stream = session.request({ ":method": "POST", ":path": path, ...headers });
    stream.on("error", () => undefined);
    let end = "";
    // gRPC puts its status in the trailers, or in the headers if there is no body. The other protocols put it in the body.
    stream.on("response", (fields) => {
      isGood = fields[":status"] === 200 && (fields["grpc-status"] ?? "0") === "0";
    });
    stream.on("trailers", (fields) => {
      isGood &&= (fields["grpc-status"] ?? "0") === "0";
    });
    stream.once("close", () => {
      clearTimeout(late);
      // A gRPC rejection also starts with status 200, so a call cut off before its status counts as accepted only if it returned
      // data.
      resolve(isGood && !FAILED_AT_THE_END.test(end) && !(isCut && end === ""));
    });
    stream.setEncoding("latin1").on("data", (text: string) => {
      end = (end + text).slice(-END_CHARACTERS);
    });
    stream.end(body);
  });
  return {
    description: `${path} ${JSON.stringify({ ...headers, authorization: headers["authorization"] && "…" })} ${shown(body)}`,
    accepted,
  };
}
