// The hand-written exchange codec must be compatible with protobuf-es.

import { create, equals, fromBinary, toBinary } from "@bufbuild/protobuf";
import { BinaryWriter, WireType } from "@bufbuild/protobuf/wire";
import * as fc from "fast-check";
import { describe, expect, it } from "vitest";
import { ExchangeRequestSchema, ExchangeResponseSchema } from "../../../src/gen/raftnode/calls_pb.js";
import {
  encodeRequest,
  encodeResponse,
  inMessages,
  MAX_SHARED_BYTES,
  readRequest,
} from "../../../src/rpc/exchange/exchange-codec.js";
import { FrameReader } from "../../../src/rpc/wire/message-frames.js";
import { propertyRuns } from "../../support/property.js";

const id = fc.integer({ min: 0, max: 2 ** 32 - 1 });
const bytes = fc.uint8Array({ maxLength: 300 });
const large = fc.constant(new Uint8Array(MAX_SHARED_BYTES + 1).fill(7));
const text = fc.string({ unit: "grapheme", maxLength: 40 });
const headerName = fc.stringMatching(/^[a-z][a-z-]{0,20}$/);
const call = fc.record({
  id,
  path: text,
  headers: fc.dictionary(headerName, text, { maxKeys: 3, noNullPrototype: true }),
  body: fc.oneof({ weight: 9, arbitrary: bytes }, large),
  timeoutMs: id,
});
const response = fc.record({ id, failed: fc.boolean(), body: bytes });

/** Returns the single message in a frame. */
function unframed(frame: Uint8Array): Uint8Array {
  const frames = [...new FrameReader(frame.length).push(Buffer.from(frame))];
  expect(frames).toMatchObject([{ flags: 0 }]);
  return Uint8Array.from(frames[0]?.body ?? []);
}

/** Converts the body to a string, because large arrays are slow to compare. */
function withTextOfBody<T extends object>(call: T) {
  return "body" in call && call.body instanceof Uint8Array
    ? { ...call, body: Buffer.from(call.body).toString("latin1") }
    : call;
}

describe("the exchange codec", () => {
  it("round-trips calls through protobuf-es", async () => {
    await fc.assert(
      fc.property(fc.array(call, { maxLength: 5 }), fc.array(id, { maxLength: 5 }), (calls, cancelled) => {
        const encoded = unframed(Buffer.concat(encodeRequest(calls, cancelled)));
        const message = fromBinary(ExchangeRequestSchema, encoded);
        const same = calls.map(({ body, ...rest }) => ({ ...rest, message: body }));
        expect(
          equals(ExchangeRequestSchema, message, create(ExchangeRequestSchema, { calls: same, cancelled })),
        ).toBe(true);
        const read = [...readRequest(toBinary(ExchangeRequestSchema, message))];
        expect(read.map(withTextOfBody)).toEqual([
          ...calls.map(({ headers, ...rest }) => {
            const names = Object.entries(headers);
            return {
              kind: "call",
              ...withTextOfBody(rest),
              headers: names.length === 0 ? undefined : Object.fromEntries(names),
            };
          }),
          ...cancelled.map((each) => ({ kind: "cancelled", id: each })),
        ]);
      }),
      propertyRuns(100),
    );
  });

  it("round-trips responses through protobuf-es", async () => {
    await fc.assert(
      fc.property(
        fc.array(
          response.filter(({ failed }) => !failed),
          { maxLength: 5 },
        ),
        (responses) => {
          const encoded = unframed(encodeResponse(responses));
          const message = fromBinary(ExchangeResponseSchema, encoded);
          const same = responses.map(({ body, ...rest }) => ({
            id: rest.id,
            outcome: { case: "message" as const, value: body },
          }));
          expect(
            equals(ExchangeResponseSchema, message, create(ExchangeResponseSchema, { answers: same })),
          ).toBe(true);
        },
      ),
      propertyRuns(300),
    );
  });

  it("encodes error responses, including empty ones", () => {
    const responses = [Uint8Array.of(8, 5), new Uint8Array()].map((body, id) => ({ id, failed: true, body }));
    const encoded = unframed(encodeResponse(responses));
    expect(fromBinary(ExchangeResponseSchema, encoded).answers).toMatchObject([
      { id: 0, outcome: { case: "error", value: { code: 5 } } },
      { id: 1, outcome: { case: "error" } },
    ]);
  });

  it("allocates enough for maximal numbers and three-byte characters", () => {
    const [most, wide] = [2 ** 32 - 1, "語".repeat(200)];
    const headers = Object.fromEntries([wide, ..."abcdefghijklmnop"].map((name) => [name, wide]));
    const longest = {
      id: most,
      path: wide,
      headers,
      body: new Uint8Array(200),
      timeoutMs: most,
    };
    const cancelled = Array.from({ length: 100 }, () => most);
    for (const calls of [[], [longest], [{ ...longest, headers: {} }]]) {
      const message = fromBinary(
        ExchangeRequestSchema,
        unframed(Buffer.concat(encodeRequest(calls, cancelled))),
      );
      expect(message).toMatchObject({
        calls: calls.map(({ path, headers }) => ({ path, headers })),
        cancelled,
      });
    }
  });

  it("allocates enough for many parts with maximal numbers", () => {
    const most = 2 ** 32 - 1;
    const part = { id: most, path: "", headers: {}, body: new Uint8Array(200), timeoutMs: most };
    const parts = Array.from({ length: 100 }, () => ({ ...part, failed: false }));
    expect([...readRequest(unframed(Buffer.concat(encodeRequest(parts, []))))]).toHaveLength(100);
    expect(fromBinary(ExchangeResponseSchema, unframed(encodeResponse(parts))).answers).toHaveLength(100);
  });

  it("does not copy a large body that is sent alone", () => {
    const alone = { id: 1, path: "/", headers: {}, body: new Uint8Array(4 * MAX_SHARED_BYTES), timeoutMs: 0 };
    const [head, tail] = encodeRequest([alone], []);
    expect(tail).toBe(alone.body);
    // The head may be a slice of Buffer's pool, which has 64 KiB in Node.js 26.
    expect(head?.buffer.byteLength).toBeLessThan(alone.body.length);
  });

  it("accepts unknown fields, upper-case header names and unpacked numbers", () => {
    const { Varint, LengthDelimited } = WireType;
    // The contents of these unknown fields would parse as known fields.
    const later = () =>
      new BinaryWriter().tag(20, LengthDelimited).bytes(Uint8Array.of(8, 99)).tag(21, Varint).uint32(8);
    const header = later().tag(2, LengthDelimited).string("Value").tag(1, LengthDelimited).string("X-Name");
    const call = later().tag(5, LengthDelimited).bytes(header.finish()).tag(1, Varint).uint32(7);
    const request = later().tag(2, Varint).uint32(3).tag(2, LengthDelimited).bytes(Uint8Array.of(4, 5));
    expect([...readRequest(request.tag(1, LengthDelimited).bytes(call.finish()).finish())]).toMatchObject([
      ...[3, 4, 5].map((id) => ({ kind: "cancelled", id })),
      { kind: "call", id: 7, headers: { "x-name": "Value" } },
    ]);
  });

  it("distinguishes consecutive paths that share a prefix", () => {
    const paths = ["/a/Get", "/a/Get", "/a/GetAll", "/a/Get", "/a/Gem"];
    const request = create(ExchangeRequestSchema, { calls: paths.map((path) => ({ path })) });
    expect([...readRequest(toBinary(ExchangeRequestSchema, request))]).toMatchObject(
      paths.map((path) => ({ path })),
    );
  });

  it.each([
    ["a part that is longer than the message", [0x0a, 3, 0x08, 1]],
    ["a field that is longer than its part", [0x0a, 2, 0x1a, 2, 0x0a, 0]],
  ])("rejects %s", (_, message) => {
    expect(() => readRequest(Uint8Array.from(message)).next()).toThrow("extends beyond its message");
  });

  it("limits the parts per message, however small their bodies are", () => {
    const parts = Array.from({ length: 1_100 }, () => ({ body: new Uint8Array() }));
    expect([...inMessages(parts)].map(({ length }) => length)).toEqual([512, 512, 76]);
    expect([...inMessages([])]).toEqual([]);
  });

  it("packs as many parts into a message as fit, in order", async () => {
    const body = new Uint8Array(2 * MAX_SHARED_BYTES);
    const length = fc.constantFrom(0, 10, 1_000, 20_000, 40_000, MAX_SHARED_BYTES, 2 * MAX_SHARED_BYTES);
    const sum = (parts: readonly { readonly body: Uint8Array }[]) =>
      parts.reduce((bytes, part) => bytes + part.body.length, 0);
    const property = fc.property(fc.array(length, { maxLength: 30 }), (lengths) => {
      const parts = lengths.map((bytes, id) => ({ id, body: body.subarray(0, bytes) }));
      const messages = [...inMessages(parts)];
      expect(messages.flat().map(({ id: nth }) => nth)).toEqual(parts.map(({ id: nth }) => nth));
      for (const [nth, message] of messages.entries()) {
        if (message.length !== 1) expect(sum(message)).toBeLessThanOrEqual(MAX_SHARED_BYTES);
        const [next] = messages[nth + 1] ?? [];
        // Each part also has a path and headers.
        const more = 200 * (message.length + 1);
        if (next !== undefined) expect(sum([...message, next]) + more).toBeGreaterThan(MAX_SHARED_BYTES);
      }
    });
    await fc.assert(property, propertyRuns(100));
  });
});
