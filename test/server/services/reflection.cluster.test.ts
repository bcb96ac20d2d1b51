// gRPC server reflection on a real node, in both versions and protocols. Its responses are enough for a client without proto
// files to make a call.

import { deepStrictEqual } from "node:assert";
import {
  createFileRegistry,
  type DescEnum,
  type DescExtension,
  type DescFile,
  type DescMessage,
  type DescService,
  fromBinary,
  isMessage,
  type Message,
} from "@bufbuild/protobuf";
import { nestedTypes } from "@bufbuild/protobuf/reflect";
import {
  type FileDescriptorProto,
  FileDescriptorProtoSchema,
  FileDescriptorSetSchema,
} from "@bufbuild/protobuf/wkt";
import { Code, createClient } from "@connectrpc/connect";
import { describe, expect, onTestFinished, test } from "vitest";
import { ServerReflection } from "../../../src/gen/grpc/reflection/v1/reflection_pb.js";
import { ServerReflection as ServerReflectionAlpha } from "../../../src/gen/grpc/reflection/v1alpha/reflection_pb.js";
import { errorDetail } from "../../../src/protocol/connect-errors.js";
import type { EmbeddedNode } from "../../../src/server/embedded-node.js";
import { errorOf, PROTOCOLS, type Protocol, transportTo } from "../../support/calls.js";
import { gate } from "../../support/gate.js";
import { startGroup } from "../../support/nodes.js";
import type { TextStateMachine } from "../../support/text-state-machine.js";

/** A request in either version of the protocol. */
type Request =
  | {
      readonly case: "listServices" | "fileByFilename" | "fileContainingSymbol" | "allExtensionNumbersOfType";
      readonly value: string;
    }
  | {
      readonly case: "fileContainingExtension";
      readonly value: { readonly containingType: string; readonly extensionNumber: number };
    }
  | { readonly case: undefined };

const VERSIONS = { v1: ServerReflection, v1alpha: ServerReflectionAlpha } as const;
const CASES = Object.keys(VERSIONS).flatMap((version) =>
  PROTOCOLS.map((protocol) => [version, protocol] as const),
);

async function reflect(
  at: Parameters<typeof transportTo>[0],
  version: string,
  protocol: Protocol,
  queries: Request[],
) {
  const transport = transportTo(at, protocol);
  const requests = async function* () {
    for (const messageRequest of queries) yield { host: "here", messageRequest };
  };
  const responses = [];
  const stream =
    version === "v1"
      ? createClient(ServerReflection, transport).serverReflectionInfo(requests())
      : createClient(ServerReflectionAlpha, transport).serverReflectionInfo(requests());
  for await (const response of stream) responses.push(response);
  return responses;
}

function filesOf(response: Awaited<ReturnType<typeof reflect>>[number] | undefined): FileDescriptorProto[] {
  const result = response?.messageResponse;
  if (result?.case !== "fileDescriptorResponse") return [];
  return result.value.fileDescriptorProto.map((bytes) => fromBinary(FileDescriptorProtoSchema, bytes));
}

/** A response begins with the requested file, but a registry needs its imports first. */
function importsFirst(response: Parameters<typeof filesOf>[0]): FileDescriptorProto[] {
  return filesOf(response).reverse();
}

/** Returns the symbols that a client finds in a file's descriptors: every type and its members. */
function symbolsOf(file: DescFile): string[] {
  return [...nestedTypes(file)].flatMap((type) => [type.typeName, ...declaredBy(type)]);
}

function declaredBy(type: DescMessage | DescEnum | DescExtension | DescService): string[] {
  const { typeName } = type;
  const scope = typeName.slice(0, typeName.lastIndexOf("."));
  switch (type.kind) {
    case "service":
      return type.methods.map(({ name }) => `${typeName}.${name}`);
    case "message":
      return type.members.map(({ name }) => `${typeName}.${name}`);
    case "enum":
      return type.values.map(({ name }) => `${scope}.${name}`);
    case "extension":
      return [];
  }
}

type Check = (leader: EmbeddedNode<TextStateMachine>, version: string, protocol: Protocol) => Promise<void>;

/** Runs a check against one node for every version and protocol. */
function forAllVersions(check: Check): () => Promise<void> {
  return async () => {
    const { leader } = await startGroup(1);
    for (const [version, protocol] of CASES) {
      await check(leader, version, protocol).catch((cause: unknown) => {
        throw new Error(`reflection ${version} over ${protocol}`, { cause });
      });
    }
  };
}

describe("server reflection", () => {
  test(
    "lists the services, and describes each so that it can be called",
    forAllVersions(async (leader, version, protocol) => {
      const [list] = await reflect(leader, version, protocol, [{ case: "listServices", value: "" }]);
      expect(list?.validHost).toBe("here");
      expect(list?.originalRequest?.messageRequest.case).toBe("listServices");
      const names =
        list?.messageResponse.case === "listServicesResponse"
          ? list.messageResponse.value.service.map(({ name }) => name)
          : [];
      expect([...names].sort()).toEqual([
        "grpc.health.v1.Health",
        "grpc.reflection.v1.ServerReflection",
        "grpc.reflection.v1alpha.ServerReflection",
        "raftnode.v1.AccessService",
        "raftnode.v1.RaftAdminService",
        "raftnode.v1.RaftMetricsService",
      ]);

      const described = await reflect(
        leader,
        version,
        protocol,
        names.map((value) => ({ case: "fileContainingSymbol" as const, value })),
      );
      const files = new Map(described.flatMap(importsFirst).map((file) => [file.name, file]));
      for (const response of described) expect(filesOf(response)).not.toEqual([]);
      const registry = createFileRegistry({
        $typeName: FileDescriptorSetSchema.typeName,
        file: [...files.values()],
      });
      const service: DescService | undefined = registry.getService("raftnode.v1.RaftMetricsService");
      if (service === undefined) throw new Error("not described");
      const method = service.methods.find(({ name }) => name === "Members");
      if (method === undefined) throw new Error("no such method");
      const response = await transportTo(leader, protocol).unary(
        { ...method, methodKind: "unary" },
        undefined,
        undefined,
        undefined,
        {},
      );
      const message: Message = response.message;
      expect(isMessage(message) && "clusterId" in message ? message.clusterId : undefined).toBe("test");
    }),
  );

  test("finds the file of every symbol that the descriptors declare", async () => {
    const { leader } = await startGroup(1);
    const services = ["raftnode.v1.RaftMetricsService", "raftnode.v1.ErrorDetail", "grpc.health.v1.Health"];
    const described = await reflect(
      leader,
      "v1",
      "gRPC",
      services.map((value) => ({ case: "fileContainingSymbol", value })),
    );
    const registry = createFileRegistry({
      $typeName: FileDescriptorSetSchema.typeName,
      file: described.flatMap(importsFirst),
    });
    const expected = [...registry.files].flatMap((file) =>
      symbolsOf(file).map((symbol) => ({ symbol, file: file.proto.name })),
    );
    expect(expected).toContainEqual({ symbol: "raftnode.v1.ROLE_LEADER", file: "raftnode/metrics.proto" });
    expect(expected).toContainEqual({
      symbol: "raftnode.v1.ErrorDetail.OUTCOME_UNKNOWN",
      file: "raftnode/common.proto",
    });
    const queries = expected.map(({ symbol: value }) => ({ case: "fileContainingSymbol" as const, value }));
    const responses = await reflect(leader, "v1", "gRPC", queries);
    const found = responses.map((response, at) => ({
      symbol: expected[at]?.symbol,
      file: filesOf(response)[0]?.name,
    }));
    expect(found).toEqual(expected);
  });

  test(
    "finds files by name and by symbol, and reports missing ones",
    forAllVersions(async (leader, version, protocol) => {
      const symbols = [
        "raftnode.v1.RaftAdminService",
        "raftnode.v1.RaftAdminService.Compact",
        ".raftnode.v1.SkipEntryRequest",
        "raftnode.v1.SkipEntryRequest.index",
        "raftnode.v1.EntryStanding",
        "raftnode.v1.SkipEntryStepRequest.Step",
      ];
      const responses = await reflect(leader, version, protocol, [
        { case: "fileByFilename", value: "raftnode/admin.proto" },
        ...symbols.map((value) => ({ case: "fileContainingSymbol" as const, value })),
      ]);
      const first = responses[0]?.messageResponse;
      expect(first?.case).toBe("fileDescriptorResponse");
      // `toEqual` would take seconds for this many bytes.
      for (const { messageResponse } of responses) deepStrictEqual(messageResponse, first);

      const missing = await reflect(leader, version, protocol, [
        { case: "fileByFilename", value: "nowhere.proto" },
        { case: "fileContainingSymbol", value: "raftnode.v1.RaftAdminService.Nothing" },
        { case: "fileContainingSymbol", value: "raftnode.v1.Role.ROLE_LEADER" },
        { case: "fileContainingSymbol", value: "" },
        {
          case: "fileContainingExtension",
          value: { containingType: "x", extensionNumber: 1 },
        },
        { case: "allExtensionNumbersOfType", value: "raftnode.v1.Nothing" },
        { case: undefined },
      ]);
      expect(
        missing.map(({ messageResponse }) =>
          messageResponse.case === "errorResponse" ? messageResponse.value.errorCode : 0,
        ),
      ).toEqual([...Array(6).fill(Code.NotFound), Code.InvalidArgument]);
    }),
  );
});

test("a reflection stream without further requests ends when the node stops", async () => {
  const { leader } = await startGroup(1);
  const { open: release, opened: never } = gate();
  onTestFinished(() => release());
  const client = createClient(ServerReflection, transportTo(leader, "gRPC"));
  const requests = async function* () {
    yield { messageRequest: { case: "listServices" as const, value: "" } };
    await never;
  };
  const stream = client.serverReflectionInfo(requests())[Symbol.asyncIterator]();
  await stream.next();
  const end = errorOf(stream.next());
  await leader.close();
  expect(errorDetail(await end)?.reason).toBe("shuttingDown");
});
