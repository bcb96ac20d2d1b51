// A message that brings in a new member opens its group. Each group is opened once at a time, and concurrent opens are limited.

import { Code } from "@connectrpc/connect";
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { type Message, MessageType } from "../../../../src/gen/eraftpb_pb.js";
import { newMessage } from "../../../../src/raft/core/messages.js";
import { isUnknownGroup } from "../../../../src/raft/transport/group-routing.js";
import { UnknownGroups } from "../../../../src/raft/transport/peers/unknown-groups.js";
import { propertyRuns } from "../../../support/property.js";

const MAX_OPENING = 64;

function message(msgType: MessageType, commit = 0n): Message {
  return Object.assign(newMessage(msgType, 2n), { commit });
}

test("only messages that bring in a new member open a group", () => {
  const opening: string[] = [];
  const groups = new UnknownGroups((id, from) => void opening.push(`${MessageType[Number(id)]} of ${from}`));
  const types = Object.values(MessageType).filter((type) => typeof type === "number");
  const other = message(MessageType.MsgAppend);
  for (const type of types) groups.reject(BigInt(type), [other, message(type), other], 3n);
  expect(opening.sort()).toEqual(["MsgHeartbeat of 3", "MsgRequestPreVote of 3", "MsgRequestVote of 3"]);
  // A non-zero commit index means that this node was a member before.
  groups.reject(100n, [message(MessageType.MsgHeartbeat, 1n)], 3n);
  expect(opening).toHaveLength(3);
});

test("concurrent opens are deduplicated per group and limited in number", async () => {
  const step = fc.record({ id: fc.bigInt(1n, 80n), ends: fc.boolean() });
  const property = fc.property(
    fc.array(step, { minLength: 100, maxLength: 300, size: "max" }),
    async (steps) => {
      const opening = new Map<bigint, () => void>();
      const notifications: unknown[] = [];
      const expected: unknown[] = [];
      let asked = 0;
      const groups = new UnknownGroups((id) => {
        asked += 1;
        return new Promise((resolve) => opening.set(id, resolve));
      });
      for (const { id, ends } of steps) {
        // More opens start than finish, so that the limit is reached.
        if (ends && opening.size > MAX_OPENING - 4) {
          opening.get(id)?.();
          opening.delete(id);
          await new Promise((resolve) => setImmediate(resolve));
          continue;
        }
        const isAsked = !opening.has(id) && opening.size < MAX_OPENING;
        const before = asked;
        const response = groups.reject(id, [message(MessageType.MsgRequestVote)], 2n);
        notifications.push([response.code, isUnknownGroup(response), asked - before]);
        expected.push([Code.NotFound, true, isAsked ? 1 : 0]);
      }
      expect(notifications).toEqual(expected);
    },
  );
  await fc.assert(property, { ...propertyRuns(4), endOnFailure: true });
});

test("a vote request opens a group at any commit index, and again after each attempt", async () => {
  const opening: bigint[] = [];
  const groups = new UnknownGroups((id) => void opening.push(id));
  for (const type of [MessageType.MsgRequestPreVote, MessageType.MsgRequestVote]) {
    groups.reject(7n, [message(type, 5n)], 3n);
    await new Promise((resolve) => setImmediate(resolve));
  }
  expect(opening).toEqual([7n, 7n]);
});
