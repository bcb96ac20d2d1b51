// Covers how a proposed change is interpreted, round trips of both wire formats, and invalid bytes.

import { clone, create, equals, toBinary } from "@bufbuild/protobuf";
import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import {
  type ConfChange,
  ConfChangeSchema,
  ConfChangeTransition,
  ConfChangeType,
  type ConfChangeV2,
  ConfChangeV2Schema,
  ConfStateSchema,
  EntryType,
} from "../../../../src/gen/eraftpb_pb.js";
import {
  asV2,
  confStateEquals,
  decodeConfChange,
  encodeConfChange,
  enterJointMode,
  isV2,
  leavesJoint,
} from "../../../../src/raft/core/confchange/conf-change.js";
import { ConfChangeError } from "../../../../src/raft/core/errors.js";
import { propertyRuns } from "../../../support/property.js";

const { Auto, Implicit, Explicit } = ConfChangeTransition;
const nodeId = fc.bigInt(0n, 2n ** 64n - 1n);
const context = fc.uint8Array({ maxLength: 20 });
const type = fc.constantFrom(
  ConfChangeType.AddNode,
  ConfChangeType.RemoveNode,
  ConfChangeType.AddLearnerNode,
);
const v1 = fc
  .record({ id: nodeId, changeType: type, nodeId, context })
  .map((fields) => create(ConfChangeSchema, fields));
const v2 = fc
  .record({
    transition: fc.constantFrom(Auto, Implicit, Explicit),
    changes: fc.array(fc.record({ type, nodeId }), { maxLength: 5 }),
    context,
  })
  .map((fields) => create(ConfChangeV2Schema, fields));

function changeOf(transition: ConfChangeTransition, count: number) {
  return create(ConfChangeV2Schema, {
    transition,
    changes: Array.from({ length: count }, (_, at) => ({
      type: ConfChangeType.AddNode,
      nodeId: BigInt(at + 1),
    })),
  });
}

describe("a change", () => {
  test.for([
    { transition: Auto, count: 1, mode: "simple" },
    { transition: Auto, count: 2, mode: "auto" },
    { transition: Implicit, count: 1, mode: "auto" },
    { transition: Implicit, count: 2, mode: "auto" },
    { transition: Explicit, count: 1, mode: "manual" },
    { transition: Explicit, count: 2, mode: "manual" },
  ] as const)("transition $transition with $count changes uses mode $mode", ({ transition, count, mode }) => {
    expect(enterJointMode(changeOf(transition, count))).toBe(mode);
  });

  test.for([Auto, Implicit, Explicit])(
    "an empty change with transition %s and a context leaves the joint configuration",
    (transition) => {
      expect(leavesJoint(create(ConfChangeV2Schema, { transition, context: Uint8Array.of(1) }))).toBe(true);
      expect(leavesJoint(changeOf(transition, 1))).toBe(false);
    },
  );

  test("a V1 change converts to the equivalent V2 change", () => {
    const older = create(ConfChangeSchema, {
      id: 5n,
      changeType: ConfChangeType.AddLearnerNode,
      nodeId: 7n,
      context: Uint8Array.of(1, 2),
    });
    expect(isV2(older), "a V1 change is treated like a V2 change").toBe(false);
    expect(isV2(asV2(older)), "a converted change is treated like a V2 change").toBe(true);
    expect(asV2(older)).toEqual(
      create(ConfChangeV2Schema, {
        transition: Auto,
        changes: [{ type: ConfChangeType.AddLearnerNode, nodeId: 7n }],
        context: Uint8Array.of(1, 2),
      }),
    );
    expect(enterJointMode(asV2(older))).toBe("simple");
    expect(
      leavesJoint(asV2(create(ConfChangeSchema))),
      "node id 0 marks a rejected change, not a request to leave",
    ).toBe(false);
  });

  test("an unknown transition throws", () => {
    const unknown = Object.assign(changeOf(Auto, 1), { transition: 9 });
    expect(() => enterJointMode(unknown)).toThrow(new ConfChangeError("unknown transition 9"));
  });
});

describe("the wire format", () => {
  test("V1 and V2 changes round-trip", async () => {
    await fc.assert(
      fc.property(fc.oneof(v1, v2), (change) => {
        const { entryType, data } = encodeConfChange(change);
        expect(entryType).toBe(isV2(change) ? EntryType.EntryConfChangeV2 : EntryType.EntryConfChange);
        expect(decodeConfChange(entryType, data)).toEqual(asV2(change));
      }),
      propertyRuns(),
    );
  });

  test("empty data decodes to a leave in V2 and a no-op in V1", () => {
    expect(leavesJoint(decodeConfChange(EntryType.EntryConfChangeV2, new Uint8Array()))).toBe(true);
    expect(decodeConfChange(EntryType.EntryConfChange, new Uint8Array()).changes).toMatchObject([
      { nodeId: 0n },
    ]);
  });

  test("arbitrary bytes either decode or throw a ConfChangeError", async () => {
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 40 }), fc.boolean(), (data, newer) => {
        const entryType = newer ? EntryType.EntryConfChangeV2 : EntryType.EntryConfChange;
        try {
          const change = decodeConfChange(entryType, data);
          expect(["simple", "auto", "manual"]).toContain(enterJointMode(change));
        } catch (error) {
          expect(error).toBeInstanceOf(ConfChangeError);
        }
      }),
      propertyRuns(5_000),
    );
  });

  test.for([
    { what: "a truncated message", data: [0x12, 0x04, 0x08] },
    { what: "bytes that are not a message", data: [0xff, 0xff, 0xff] },
    { what: "an unknown transition", data: [0x08, 0x07] },
    { what: "an unknown type of change", data: [0x12, 0x04, 0x08, 0x03, 0x10, 0x01] },
  ])("decoding rejects data that is invalid: $what", ({ data }) => {
    expect(() => decodeConfChange(EntryType.EntryConfChangeV2, Uint8Array.from(data))).toThrow(
      ConfChangeError,
    );
  });

  test("undecodable data and a wrong entry type throw different errors", () => {
    const cutShort = Uint8Array.of(0x12, 0x04, 0x08);
    const unreadable = refusalOf(() => decodeConfChange(EntryType.EntryConfChangeV2, cutShort));
    expect(unreadable.message).toBe("the entry's data is not a membership change");
    expect(unreadable.cause).toBeInstanceOf(Error);
    const another = refusalOf(() => decodeConfChange(EntryType.EntryNormal, new Uint8Array()));
    expect(another.message).toBe("an entry of type EntryNormal is not a membership change");
  });

  test("encoding an invalid change throws", () => {
    const tooLarge = create(ConfChangeSchema, { nodeId: 2n ** 64n });
    expect(refusalOf(() => encodeConfChange(tooLarge)).cause).toBeInstanceOf(Error);
    const unknown = Object.assign(changeOf(Auto, 1), { transition: 9 });
    expect(() => encodeConfChange(unknown)).toThrow(ConfChangeError);
  });

  test("a decoded change shares no memory with the entry", () => {
    const { entryType, data } = encodeConfChange(
      create(ConfChangeV2Schema, { context: Uint8Array.of(1, 2, 3) }),
    );
    const change = decodeConfChange(entryType, data);
    change.context.fill(9);
    expect(decodeConfChange(entryType, data).context).toEqual(Uint8Array.of(1, 2, 3));
  });
});

describe("confStateEquals", () => {
  const base = { voters: [1n, 2n, 3n], votersOutgoing: [3n, 4n], learners: [5n, 6n], learnersNext: [4n] };

  test("ignores the order of members", () => {
    const shuffled = {
      voters: [3n, 1n, 2n],
      votersOutgoing: [4n, 3n],
      learners: [6n, 5n],
      learnersNext: [4n],
    };
    const [left, right] = [create(ConfStateSchema, base), create(ConfStateSchema, shuffled)];
    expect(confStateEquals(left, right)).toBe(true);
    expect(left.voters, "the comparison must not sort its arguments").toEqual([1n, 2n, 3n]);
    expect(right.voters).toEqual([3n, 1n, 2n]);
  });

  test.for([
    { what: "lacks a voter", difference: { voters: [1n, 2n] } },
    { what: "has a different voter", difference: { voters: [1n, 2n, 4n] } },
    { what: "has a voter twice", difference: { voters: [1n, 2n, 3n, 3n] } },
    { what: "has a voter twice instead of another", difference: { voters: [1n, 2n, 2n] } },
    { what: "is not joint", difference: { votersOutgoing: [] } },
    { what: "lacks a learner", difference: { learners: [5n] } },
    { what: "has a different future learner", difference: { learnersNext: [3n] } },
    { what: "has autoLeave set", difference: { autoLeave: true } },
  ])("is false when one membership $what", ({ difference }) => {
    const [left, right] = [
      create(ConfStateSchema, base),
      create(ConfStateSchema, { ...base, ...difference }),
    ];
    expect(confStateEquals(left, right)).toBe(false);
    expect(confStateEquals(right, left)).toBe(false);
  });
});

function refusalOf(input: () => unknown): ConfChangeError {
  try {
    input();
  } catch (error) {
    if (error instanceof ConfChangeError) return error;
    throw error;
  }
  throw new Error("expected an error");
}

describe("changeType of a decoded step", () => {
  const { AddNode, RemoveNode } = ConfChangeType;
  const removal = create(ConfChangeSchema, { changeType: RemoveNode, nodeId: 4n });

  function roundTrip(change: ConfChange | ConfChangeV2): ConfChangeV2 {
    const { entryType, data } = encodeConfChange(change);
    return decodeConfChange(entryType, data);
  }

  test("is its type, in both formats", () => {
    for (const { changes } of [roundTrip(removal), roundTrip(asV2(removal)), asV2(removal)]) {
      expect(changes.map(({ changeType, type }) => [changeType, type])).toEqual([[RemoveNode, RemoveNode]]);
    }
  });

  test("does not override a type that is set later", () => {
    const decoded = roundTrip(removal);
    const copy = { ...decoded, changes: decoded.changes.map((step) => ({ ...step, type: AddNode })) };
    const cloned = clone(ConfChangeV2Schema, decoded);
    for (const step of [...decoded.changes, ...cloned.changes]) step.type = AddNode;
    for (const change of [copy, cloned, decoded]) expect(roundTrip(change).changes[0]?.type).toBe(AddNode);
  });

  test("is no field for protobuf, so the change equals the one that was proposed", () => {
    const proposed = create(ConfChangeV2Schema, { changes: [{ type: RemoveNode, nodeId: 4n }] });
    for (const change of [roundTrip(proposed), asV2(removal)]) {
      expect(equals(ConfChangeV2Schema, change, proposed)).toBe(true);
      expect(toBinary(ConfChangeV2Schema, change)).toEqual(encodeConfChange(proposed).data);
    }
  });

  test("can be set", () => {
    const decoded = roundTrip(removal);
    for (const step of decoded.changes) step.changeType = AddNode;
    expect(roundTrip(decoded).changes[0]?.type).toBe(AddNode);
  });
});
