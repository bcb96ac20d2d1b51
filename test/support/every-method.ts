// Discovers every RPC from the generated descriptors, and calls any of them with a small request.

import { readdirSync } from "node:fs";
import { basename } from "node:path";
import type { DescMethod, DescMethodStreaming, DescMethodUnary, DescService } from "@bufbuild/protobuf";
import { isMessage } from "@bufbuild/protobuf";
import { ConnectError, type Transport } from "@connectrpc/connect";
import { PlacementCenterService, StreamRaftMessagesResponseSchema } from "../../src/gen/service_pb.js";
import { connectErrorOf } from "../../src/rpc/wire/call-error.js";
import { isDesktopFile } from "../../src/util/desktop-files.js";

const GENERATED = new URL("../../src/gen/", import.meta.url);

function isService(value: unknown): value is DescService {
  return typeof value === "object" && value !== null && "kind" in value && value.kind === "service";
}

export async function everyMethod(): Promise<readonly DescMethod[]> {
  const files = readdirSync(GENERATED, { recursive: true, encoding: "utf8" });
  const modules: readonly object[] = await Promise.all(
    files
      .filter((path) => path.endsWith("_pb.ts") && !isDesktopFile(basename(path)))
      .map((path) => import(new URL(path.replaceAll("\\", "/"), GENERATED).href)),
  );
  return modules
    .flatMap((module) => Object.values(module).filter(isService))
    .flatMap(({ methods }) => methods);
}

/** The methods of the package `raftnode.v1`. */
export async function ownMethods(): Promise<readonly DescMethod[]> {
  return (await everyMethod()).filter(({ parent }) => parent.file.proto.package === "raftnode.v1");
}

const isUnary = (method: DescMethod): method is DescMethodUnary => method.methodKind === "unary";
const isStreaming = (method: DescMethod): method is DescMethodStreaming => !isUnary(method);

async function* one(request: Record<string, unknown>) {
  yield request;
}

const { sendRaftMessage, streamRaftMessages, installSnapshot } = PlacementCenterService.method;
/** These requests carry a message, because access to a group is checked only when one arrives. A process may have many groups. */
const REQUESTS = new Map<DescMethod, Record<string, unknown>>([
  [sendRaftMessage, { message: [new Uint8Array(1)] }],
  [streamRaftMessages, { envelope: { message: [new Uint8Array(1)] } }],
  [installSnapshot, { part: { case: "header", value: { message: new Uint8Array(1) } } }],
]);

/** Sends a small request and returns its error, or undefined if it succeeds. */
export async function errorOfCall(
  transport: Transport,
  method: DescMethod,
  headers: Record<string, string>,
): Promise<ConnectError | undefined> {
  try {
    const request = REQUESTS.get(method) ?? {};
    if (isUnary(method)) await transport.unary(method, undefined, 10_000, headers, request);
    if (!isStreaming(method)) return undefined;
    const { message } = await transport.stream(method, undefined, 10_000, headers, one(request));
    for await (const response of message) {
      if (isMessage(response, StreamRaftMessagesResponseSchema) && response.error)
        throw connectErrorOf(response.error);
      break;
    }
    return undefined;
  } catch (error) {
    return ConnectError.from(error);
  }
}
