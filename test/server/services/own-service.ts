// An application's service with one method of each kind, as protoc-gen-es would generate it.

import { create, toBinary } from "@bufbuild/protobuf";
import { fileDesc, serviceDesc } from "@bufbuild/protobuf/codegenv2";
import { base64Encode } from "@bufbuild/protobuf/wire";
import {
  FileDescriptorProtoSchema,
  file_google_protobuf_wrappers,
  MethodOptions_IdempotencyLevel,
  type StringValueSchema,
} from "@bufbuild/protobuf/wkt";

type Method<Kind> = { methodKind: Kind; input: typeof StringValueSchema; output: typeof StringValueSchema };

const text = { inputType: ".google.protobuf.StringValue", outputType: ".google.protobuf.StringValue" };
const file = create(FileDescriptorProtoSchema, {
  name: "topics.proto",
  package: "topics",
  syntax: "proto3",
  service: [
    {
      name: "Topics",
      method: [
        { ...text, name: "Create" },
        { ...text, name: "Touch", options: { idempotencyLevel: MethodOptions_IdempotencyLevel.IDEMPOTENT } },
        { ...text, name: "Watch", serverStreaming: true },
        { ...text, name: "Upload", clientStreaming: true },
        { ...text, name: "Chat", clientStreaming: true, serverStreaming: true },
      ],
    },
  ],
});

export const Topics = serviceDesc<{
  create: Method<"unary">;
  touch: Method<"unary">;
  watch: Method<"server_streaming">;
  upload: Method<"client_streaming">;
  chat: Method<"bidi_streaming">;
}>(fileDesc(base64Encode(toBinary(FileDescriptorProtoSchema, file)), [file_google_protobuf_wrappers]), 0);
