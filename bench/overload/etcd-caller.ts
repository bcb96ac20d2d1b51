// Calls etcd's API with requests that are encoded in advance. With a full client, the caller would be overloaded first.

import { type ClientHttp2Session, connect, constants, type IncomingHttpHeaders } from "node:http2";
import { create, toBinary } from "@bufbuild/protobuf";
import { Code } from "@connectrpc/connect";
import { encodeEnvelope } from "@connectrpc/connect/protocol";
import { RangeRequestSchema, TxnRequestSchema } from "../../src/gen/etcd/rpc_pb.js";
import type { Outcome, Send } from "./load.js";

/** The most that etcd accepts by default. */
export const PUTS_PER_TRANSACTION = 128;
const CONNECTIONS = 8;

const puts = Array.from({ length: PUTS_PER_TRANSACTION }, (_, at) => ({
  request: { case: "requestPut" as const, value: { key: Buffer.from(`key-${at}`), value: Buffer.alloc(16) } },
}));
const TRANSACTION = encodeEnvelope(
  0,
  toBinary(TxnRequestSchema, create(TxnRequestSchema, { success: puts })),
);
const READ = encodeEnvelope(
  0,
  toBinary(RangeRequestSchema, create(RangeRequestSchema, { key: Buffer.from("a") })),
);

const OUTCOMES: Readonly<Record<string, Outcome>> = { 0: "ok", [Code.ResourceExhausted]: "refused" };

export class EtcdCaller {
  readonly #sessions: (ClientHttp2Session | undefined)[] = [];
  #calls = 0;

  constructor(private readonly endpoint: string) {}

  readonly write: Send = (deadlineMs) => this.#call("Txn", TRANSACTION, deadlineMs);
  readonly read: Send = (deadlineMs) => this.#call("Range", READ, deadlineMs);

  close(): void {
    for (const session of this.#sessions) session?.destroy();
  }

  #call(method: string, request: Uint8Array, deadlineMs: number): Promise<Outcome> {
    return new Promise((resolve) => {
      const stream = this.#nextSession().request({
        ":method": "POST",
        ":path": `/etcdserverpb.KV/${method}`,
        "content-type": "application/grpc",
        "grpc-timeout": `${deadlineMs}m`,
        te: "trailers",
      });
      const end = (outcome: Outcome): void => {
        clearTimeout(timer);
        resolve(outcome);
      };
      const timer = setTimeout(() => {
        end("unknown");
        stream.close(constants.NGHTTP2_CANCEL);
      }, deadlineMs);
      const onHeaders = ({ "grpc-status": status }: IncomingHttpHeaders): void => {
        if (status !== undefined) end(OUTCOMES[String(status)] ?? "unknown");
      };
      stream.on("response", onHeaders).on("trailers", onHeaders);
      stream.on("error", () => end("unknown"));
      stream.resume().end(request);
    });
  }

  /** A server may close a connection on which many calls are cancelled. Its calls then fail, and it is replaced. */
  #nextSession(): ClientHttp2Session {
    const at = this.#calls++ % CONNECTIONS;
    const known = this.#sessions[at];
    if (known !== undefined && !known.closed && !known.destroyed) return known;
    const session = connect(`http://${this.endpoint}`, { maxSessionMemory: 1_000 }).on("error", () => {});
    this.#sessions[at] = session;
    return session;
  }
}
