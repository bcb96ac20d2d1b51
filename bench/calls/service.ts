// An application's Connect service, and a node that serves it beside RaftClientService.

import { create, type Message, toBinary } from "@bufbuild/protobuf";
import { fileDesc, type GenMessage, serviceDesc } from "@bufbuild/protobuf/codegenv2";
import { base64Encode } from "@bufbuild/protobuf/wire";
import {
  FieldDescriptorProto_Type,
  FileDescriptorProtoSchema,
  MethodOptions_IdempotencyLevel,
} from "@bufbuild/protobuf/wkt";
import type { HandlerContext } from "@connectrpc/connect";
import { clientRoutes, commandOptions, embedRaftNode, forwardToLeader } from "../../src/index.js";
import type { RaftGroup } from "../../src/server/embedded-node.js";
import { BenchMachine } from "../node/machine.js";
import type { NodeOptions, Workload } from "../node/workloads.js";

type Payload = Message<"bench.Payload"> & { value: Uint8Array };
type Method = { methodKind: "unary"; input: GenMessage<Payload>; output: GenMessage<Payload> };

const types = { inputType: ".bench.Payload", outputType: ".bench.Payload" };
const file = create(FileDescriptorProtoSchema, {
  name: "bench.proto",
  package: "bench",
  syntax: "proto3",
  messageType: [
    {
      name: "Payload",
      field: [{ name: "value", jsonName: "value", number: 1, type: FieldDescriptorProto_Type.BYTES }],
    },
  ],
  service: [
    {
      name: "OwnService",
      method: [
        { ...types, name: "Ignore" },
        { ...types, name: "Write", options: { idempotencyLevel: MethodOptions_IdempotencyLevel.IDEMPOTENT } },
        { ...types, name: "WriteOnLeader" },
      ],
    },
  ],
});

export const OwnService = serviceDesc<{ ignore: Method; write: Method; writeOnLeader: Method }>(
  fileDesc(base64Encode(toBinary(FileDescriptorProtoSchema, file))),
  0,
);

export async function startServedNode(options: NodeOptions): Promise<Workload> {
  const replica = await embedRaftNode({
    ...options,
    stateMachine: () => new BenchMachine(0, true),
    routes(own) {
      const write = async ({ value }: Payload, context: HandlerContext): Promise<{ value: Uint8Array }> => {
        const { result } = await own.write(value, commandOptions(context));
        return { value: result };
      };
      const onLeader = forwardToLeader(own, OwnService, { writeOnLeader: write });
      return (router) => {
        clientRoutes(own)(router);
        router.service(OwnService, { ignore: () => ({}), write, ...onLeader });
      };
    },
  });
  const writers = {
    write: { propose: (command: Uint8Array) => replica.write(command) },
    read: { propose: () => replica.read(() => {}) },
  };
  return {
    ...replica,
    writer: replica.node,
    writersByMethod: writers,
    follow: (signal) => follow(replica, signal),
  };
}

/** Waits for each change and reads the state, as a stream of the guide does. Resolves with the number of changes that it has seen. */
async function follow(replica: Pick<RaftGroup<BenchMachine>, "read">, signal: AbortSignal): Promise<number> {
  let changes = 0;
  try {
    for (; ; changes += 1) {
      const index = await replica.read(({ appliedIndex }) => appliedIndex, { signal });
      await replica.read(() => {}, { after: index + 1n, consistency: "serializable", signal });
    }
  } catch (error) {
    if (signal.aborted) return changes;
    throw error;
  }
}
