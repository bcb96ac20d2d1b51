// gRPC server reflection, v1 and v1alpha, so that tools such as grpcurl need no proto files. It serves the descriptors that the
// generated code contains.

import { createRegistry, type DescFile, type DescService, type Registry, toBinary } from "@bufbuild/protobuf";
import {
  type DescriptorProto,
  type EnumDescriptorProto,
  type FileDescriptorProto,
  FileDescriptorProtoSchema,
} from "@bufbuild/protobuf/wkt";
import { Code, type ConnectRouter } from "@connectrpc/connect";
import {
  ServerReflection,
  type ServerReflectionRequest,
} from "../../gen/grpc/reflection/v1/reflection_pb.js";
import { ServerReflection as ServerReflectionAlpha } from "../../gen/grpc/reflection/v1alpha/reflection_pb.js";
import { file_raftnode_common } from "../../gen/raftnode/common_pb.js";
import { RaftNodeError } from "../../raft/runtime/errors.js";
import { untilAborted } from "../../util/until-aborted.js";
import type { LeaderCalls } from "./leader/leader-calls.js";
import { StreamLimit } from "./stream-limit.js";

/** The options of `reflectionRoutes`. */
export interface ReflectionRoutesOptions {
  readonly calls: LeaderCalls;
  /** The services to describe, besides reflection itself. */
  readonly services: () => readonly DescService[];
  /** The maximum number of concurrent streams. Default 100. */
  readonly maxStreams?: number | undefined;
}

/** A response that fits both versions. */
type ReflectionResult =
  | { readonly case: "listServicesResponse"; readonly value: { service: { name: string }[] } }
  | { readonly case: "fileDescriptorResponse"; readonly value: { fileDescriptorProto: Uint8Array[] } }
  | { readonly case: "allExtensionNumbersResponse"; readonly value: { baseTypeName: string } }
  | { readonly case: "errorResponse"; readonly value: { errorCode: number; errorMessage: string } };

const DEFAULT_MAX_STREAMS = 100;

/** Mounts grpc.reflection.v1 and v1alpha on a Connect router; their calls need HTTP/2. */
export function reflectionRoutes(options: ReflectionRoutesOptions): (router: ConnectRouter) => void {
  const { calls, services, maxStreams = DEFAULT_MAX_STREAMS } = options;
  const limit = new StreamLimit(
    maxStreams,
    () => new RaftNodeError("inboxFull", `${maxStreams} reflection streams are open on this node`),
  );

  async function* respond<T extends { readonly host: string; readonly messageRequest: AnyVersionRequest }>(
    requests: AsyncIterable<T>,
    signal: AbortSignal,
  ) {
    const index = new DescriptorIndex([...services(), ServerReflection, ServerReflectionAlpha]);
    for await (const request of untilAborted(requests, signal)) {
      yield {
        validHost: request.host,
        originalRequest: request,
        messageResponse: index.respond(request.messageRequest),
      };
    }
  }

  return (router) => {
    router.service(ServerReflection, {
      serverReflectionInfo: (requests, context) =>
        calls.stream(context, (signal) => limit.run(respond(requests, signal))),
    });
    router.service(ServerReflectionAlpha, {
      serverReflectionInfo: (requests, context) =>
        calls.stream(context, (signal) => limit.run(respond(requests, signal))),
    });
  };
}

/** The two versions differ in the names of their types only. */
type AnyVersionRequest = {
  readonly case: ServerReflectionRequest["messageRequest"]["case"];
  readonly value?: unknown;
};

class DescriptorIndex {
  readonly #services: readonly DescService[];
  readonly #files = new Map<string, DescFile>();
  /** The file that declares each symbol, by its full name. */
  readonly #symbols = new Map<string, DescFile>();
  readonly #registry: Registry;

  constructor(services: readonly DescService[]) {
    this.#services = services;
    // A call to any service can fail with the details in this file.
    this.#addFile(file_raftnode_common);
    for (const { file } of services) this.#addFile(file);
    this.#registry = createRegistry(...this.#files.values());
  }

  respond(request: AnyVersionRequest): ReflectionResult {
    const name = typeof request.value === "string" ? request.value : "";
    switch (request.case) {
      case "listServices":
        return {
          case: "listServicesResponse",
          value: { service: this.#services.map(({ typeName }) => ({ name: typeName })) },
        };
      case "fileByFilename":
        return fileResponse(this.#files.get(name), `there is no file ${JSON.stringify(name)} here`);
      case "fileContainingSymbol":
        return fileResponse(
          this.#symbols.get(name.replace(/^\./, "")),
          `there is no symbol ${JSON.stringify(name)} here`,
        );
      case "allExtensionNumbersOfType":
        return this.#registry.getMessage(name) === undefined
          ? errorResponse(Code.NotFound, `there is no type ${JSON.stringify(name)} here`)
          : { case: "allExtensionNumbersResponse", value: { baseTypeName: name } };
      case "fileContainingExtension":
        return errorResponse(Code.NotFound, "there are no extensions here");
      case undefined:
        return errorResponse(Code.InvalidArgument, "the request is empty");
    }
  }

  #addFile(file: DescFile): void {
    if (this.#files.has(file.proto.name)) return;
    this.#files.set(file.proto.name, file);
    for (const symbol of symbolsOf(file.proto)) this.#symbols.set(symbol, file);
    for (const imported of file.dependencies) this.#addFile(imported);
  }
}

/** Returns the full names of all symbols that a file declares. */
function symbolsOf({ package: scope, messageType, enumType, service }: FileDescriptorProto): string[] {
  return [
    ...messageType.flatMap((message) => symbolsOfMessage(scope, message)),
    ...enumType.flatMap((type) => symbolsOfEnum(scope, type)),
    ...service.flatMap(({ name, method }) => [
      `${scope}.${name}`,
      ...method.map((each) => `${scope}.${name}.${each.name}`),
    ]),
  ];
}

function symbolsOfMessage(scope: string, message: DescriptorProto): string[] {
  const own = `${scope}.${message.name}`;
  return [
    own,
    ...[...message.field, ...message.oneofDecl].map(({ name }) => `${own}.${name}`),
    ...message.nestedType.flatMap((nested) => symbolsOfMessage(own, nested)),
    ...message.enumType.flatMap((type) => symbolsOfEnum(own, type)),
  ];
}

/** The values of an enum are siblings of its type, not children. */
function symbolsOfEnum(scope: string, { name, value }: EnumDescriptorProto): string[] {
  return [`${scope}.${name}`, ...value.map((each) => `${scope}.${each.name}`)];
}

/** Responds with the file and all its transitive imports. */
function fileResponse(file: DescFile | undefined, notFoundMessage: string): ReflectionResult {
  if (file === undefined) return errorResponse(Code.NotFound, notFoundMessage);
  const files = new Set<DescFile>();
  const add = (each: DescFile): void => {
    for (const imported of each.dependencies) add(imported);
    files.add(each);
  };
  add(file);
  // The requested file comes first.
  const inOrder = [...files].reverse();
  return {
    case: "fileDescriptorResponse",
    value: { fileDescriptorProto: inOrder.map(({ proto }) => toBinary(FileDescriptorProtoSchema, proto)) },
  };
}

function errorResponse(code: Code, message: string): ReflectionResult {
  return { case: "errorResponse", value: { errorCode: code, errorMessage: message } };
}
