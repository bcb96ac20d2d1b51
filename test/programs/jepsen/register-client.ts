// Three clients behind one interface. The project's own follows the leader and retries with the same write id. The gRPC client
// and the curl-style JSON client call one node and never retry. Errors are interpreted only by what the services promise.

import { fromBinary } from "@bufbuild/protobuf";
import { type Client, ConnectError, createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { PlacementError } from "../../../src/client/error.js";
import { ErrorDetail_Outcome, ErrorDetailSchema } from "../../../src/gen/raftnode/common_pb.js";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import type { PlacementClient } from "../../../src/store/client/client.js";
import type { Record } from "./record.js";

export interface Known {
  readonly value: string | undefined;
  /** 0n if the key does not exist. */
  readonly modRevision: bigint;
}

export interface Written {
  readonly refused: boolean;
  /** The store's revision after the write. */
  readonly revision: bigint;
  readonly modRevision: bigint;
}

export interface RegisterClient {
  readonly kind: string;
  /** With `lease`, the leader may serve the read from its lease. */
  read(key: string, lease: boolean): Promise<Known>;
  /**
   * An undefined value deletes the key. With `ifModRevision`, the write applies only if the key was last modified at that
   * revision.
   */
  write(key: string, value: string | undefined, ifModRevision: bigint | undefined): Promise<Written>;
}

export type Conclusion = "notApplied" | "unknown";

/** Returns what this error implies about a write. Rethrows any other error, which is a bug in this test. */
export function conclusionFrom(error: unknown): Conclusion {
  if (error instanceof PlacementError) return error.outcome === "notApplied" ? "notApplied" : "unknown";
  if (error instanceof ConnectError) {
    if (wasRefused(error.cause)) return "notApplied";
    return conclusionFromOutcome(error.findDetails(ErrorDetailSchema)[0]?.outcome);
  }
  if (error instanceof JsonCallFailed) return error.conclusion;
  throw error;
}

function conclusionFromOutcome(outcome: ErrorDetail_Outcome | undefined): Conclusion {
  return outcome === ErrorDetail_Outcome.NOT_APPLIED ? "notApplied" : "unknown";
}

/** A refused connection means that nothing was sent. */
function wasRefused(cause: unknown): boolean {
  return cause instanceof Error && "code" in cause && cause.code === "ECONNREFUSED";
}

/** Returns a short reason for the report. */
export function reasonFrom(error: unknown): string {
  if (error instanceof PlacementError) return error.reason;
  if (error instanceof ConnectError) {
    if (wasRefused(error.cause)) return "connection refused";
    return error.findDetails(ErrorDetailSchema)[0]?.reason ?? `connect code ${error.code}`;
  }
  return error instanceof JsonCallFailed ? error.reason : String(error);
}

/** No fault explains these reasons, because the calls are valid and small, and no history is compacted. */
const WRONG_REASONS = ["invalidArgument", "tooLarge", "compacted", "internal"];

/** Counts a failed call. It is a problem unless a fault can have caused it. */
export function recordFailure(record: Record, subject: string, error: unknown): void {
  const reason = reasonFrom(error);
  record.count(`${subject}: ${reason}`);
  const isReported = [PlacementError, ConnectError, JsonCallFailed].some((kind) => error instanceof kind);
  if (!isReported || WRONG_REASONS.includes(reason)) record.problem(`${subject}: ${String(error)}`);
}

const text = (value: Uint8Array): string => Buffer.from(value).toString("utf8");

export class SdkRegister implements RegisterClient {
  readonly kind = "PlacementClient";

  constructor(private readonly client: PlacementClient) {}

  async read(key: string, lease: boolean): Promise<Known> {
    const entry = await this.client.get(key, { consistency: lease ? "leaderLease" : "linearizable" });
    return { value: entry && text(entry.value), modRevision: entry?.modRevision ?? 0n };
  }

  async write(key: string, value: string | undefined, ifModRevision: bigint | undefined): Promise<Written> {
    const condition = ifModRevision === undefined ? {} : { ifModRevision };
    if (value !== undefined) return this.client.set(key, value, condition);
    return { ...(await this.client.delete(key, condition)), modRevision: 0n };
  }
}

export class GrpcRegister implements RegisterClient {
  readonly kind = "gRPC";
  readonly #clients = new Map<number, Client<typeof KvService>>();

  constructor(
    /** Returns the port of the node to call now. */
    private readonly port: () => number,
    private readonly deadlineMs: number,
  ) {}

  async read(key: string, lease: boolean): Promise<Known> {
    const reply = await this.#client().get({ key, consistency: lease ? 2 : 0 });
    return { value: reply.found ? text(reply.value) : undefined, modRevision: reply.modRevision };
  }

  async write(key: string, value: string | undefined, ifModRevision: bigint | undefined): Promise<Written> {
    const condition =
      ifModRevision === undefined
        ? {}
        : { condition: { case: "ifModRevision", value: ifModRevision } as const };
    if (value !== undefined) return this.#client().set({ key, value: Buffer.from(value), ...condition });
    const reply = await this.#client().delete({
      key,
      ...(ifModRevision !== undefined && { ifModRevision }),
    });
    return { ...reply, modRevision: 0n };
  }

  #client(): Client<typeof KvService> {
    const port = this.port();
    const known = this.#clients.get(port);
    if (known !== undefined) return known;
    const transport = createGrpcTransport({
      baseUrl: `http://127.0.0.1:${port}`,
      defaultTimeoutMs: this.deadlineMs,
    });
    const client = createClient(KvService, transport);
    this.#clients.set(port, client);
    return client;
  }
}

export class JsonCallFailed extends Error {
  constructor(
    readonly reason: string,
    readonly conclusion: Conclusion,
  ) {
    super(reason);
  }
}

type Json = { readonly [name: string]: unknown };

export class JsonRegister implements RegisterClient {
  readonly kind = "JSON";

  constructor(
    /** Returns the port of the node to call now. */
    private readonly port: () => number,
    private readonly deadlineMs: number,
  ) {}

  async read(key: string, lease: boolean): Promise<Known> {
    const consistency = lease ? "READ_CONSISTENCY_LEADER_LEASE" : "READ_CONSISTENCY_LINEARIZABLE";
    const { found, value, modRevision } = await this.#call("Get", { key, consistency });
    const isFound = found === true;
    return {
      value: isFound ? Buffer.from(String(value ?? ""), "base64").toString("utf8") : undefined,
      modRevision: isFound ? BigInt(String(modRevision)) : 0n,
    };
  }

  async write(key: string, value: string | undefined, ifModRevision: bigint | undefined): Promise<Written> {
    const condition = ifModRevision === undefined ? {} : { ifModRevision: String(ifModRevision) };
    const reply = await (value === undefined
      ? this.#call("Delete", { key, ...condition })
      : this.#call("Set", { key, value: Buffer.from(value).toString("base64"), ...condition }));
    return {
      refused: reply["refused"] === true,
      revision: BigInt(String(reply["revision"] ?? 0)),
      modRevision: BigInt(String(reply["modRevision"] ?? 0)),
    };
  }

  async #call(method: string, body: Json): Promise<Json> {
    const url = `http://127.0.0.1:${this.port()}/raftnode.v1.KvService/${method}`;
    const { response, reply } = await postJson(url, body, this.deadlineMs);
    if (response.ok) return reply;
    const details: unknown = reply["details"];
    const [detail] = Array.isArray(details) ? details.map(asJson) : [];
    if (detail === undefined) throw new JsonCallFailed(`HTTP ${response.status}`, "unknown");
    const { reason, outcome } = fromBinary(ErrorDetailSchema, Buffer.from(String(detail["value"]), "base64"));
    throw new JsonCallFailed(reason, conclusionFromOutcome(outcome));
  }
}

/** @throws JsonCallFailed if there is no response */
export async function postJson(
  url: string,
  body: Json,
  deadlineMs: number,
): Promise<{ response: Response; reply: Json }> {
  try {
    const response = await fetch(url, {
      method: "POST",
      headers: { "content-type": "application/json", "connect-timeout-ms": String(deadlineMs) },
      body: JSON.stringify(body),
      signal: AbortSignal.timeout(deadlineMs + 500),
    });
    return { response, reply: asJson(await response.json()) };
  } catch (error) {
    if (error instanceof Error && wasRefused(error.cause))
      throw new JsonCallFailed("connection refused", "notApplied");
    throw new JsonCallFailed(`fetch ${error instanceof Error ? error.name : ""}`, "unknown");
  }
}

function asJson(value: unknown): Json {
  return typeof value === "object" && value !== null ? { ...value } : {};
}
