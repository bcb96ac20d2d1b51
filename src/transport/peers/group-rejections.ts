// An envelope carries messages of many groups. Its response lists the groups that rejected theirs, so that the others need not be
// sent again.

import { create, fromBinary } from "@bufbuild/protobuf";
import { ConnectError } from "@connectrpc/connect";
import type { GroupId } from "../../core/types.js";
import {
  CallErrorSchema,
  type GroupRejection,
  GroupRejectionSchema,
  SendRaftMessageResponseSchema,
} from "../../gen/service_pb.js";
import { callErrorOf, connectErrorOf } from "../../rpc/wire/call-error.js";

export function groupRejection(groupId: GroupId, error: unknown): GroupRejection {
  return create(GroupRejectionSchema, { groupId, error: callErrorOf(ConnectError.from(error)) });
}

/** Returns the error of each rejected group in an encoded SendRaftMessageResponse. */
export function readRejections(response: Uint8Array): ReadonlyMap<GroupId, ConnectError> {
  const { rejected } = fromBinary(SendRaftMessageResponseSchema, response);
  return new Map(
    rejected.map(({ groupId, error }) => [groupId, connectErrorOf(error ?? create(CallErrorSchema))]),
  );
}
