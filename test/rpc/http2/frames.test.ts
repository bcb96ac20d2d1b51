// Frames cross the socket unchanged, however their bytes are split or coalesced.

import * as fc from "fast-check";
import { describe, expect, test, vi } from "vitest";
import { FrameInput } from "../../../src/rpc/http2/frame-input.js";
import { FrameOutput } from "../../../src/rpc/http2/frame-output.js";
import { HeaderDecoder } from "../../../src/rpc/http2/header-decoder.js";
import { kept } from "../../support/garbage.js";
import { propertyRuns } from "../../support/property.js";
import { connectionMemory } from "../support/memory.js";
import { bytesAt, InMemorySocket } from "./counting-client.js";
import {
  END_HEADERS,
  END_STREAM,
  frame,
  PADDED,
  PREFACE,
  PRIORITY,
  REQUEST,
  SETTINGS,
  Type,
  uint32,
} from "./raw-client.js";

const { data, headers, priority, rstStream, settings, ping, windowUpdate, continuation } = Type;
const RESERVED_BIT = 2 ** 31;
const AB = [0x61, 0x62];

/** Returns the events that these frames produce after the initial SETTINGS. The input arrives in chunks of `pieceBytes`. */
function read(frames: readonly Buffer[], pieceBytes = Number.POSITIVE_INFINITY): unknown[] {
  const taken: unknown[] = [];
  const input = new FrameInput({
    headers: (id, isLast, block) => taken.push({ id, isLast, block: String(block) }),
    data: (id, isLast, piece, padding) => taken.push({ id, isLast, data: String(piece), padding }),
    control: (type, flags, id, payload) => taken.push({ id, type, flags, bytes: payload.length }),
  });
  const bytes = Buffer.concat([PREFACE, SETTINGS, ...frames]);
  for (let at = 0; at < bytes.length; at += pieceBytes) input.push(bytes.subarray(at, at + pieceBytes));
  return taken.slice(1);
}

describe("frame input", () => {
  test.each([
    ["DATA", [frame(data, END_STREAM, 1, AB)], [{ id: 1, isLast: true, data: "ab", padding: 0 }]],
    ["only padding", [frame(data, PADDED, 1, [2, 0, 0])], [{ id: 1, isLast: false, data: "", padding: 3 }]],
    [
      "the reserved bit",
      [frame(data, 0, RESERVED_BIT + 1)],
      [{ id: 1, isLast: false, data: "", padding: 0 }],
    ],
    [
      "HEADERS with padding and a priority",
      [frame(headers, END_HEADERS | PADDED | PRIORITY, 3, [2, ...uint32(1), 16, ...AB, 0, 0])],
      [{ id: 3, isLast: false, block: "ab" }],
    ],
    [
      "a header block whose first frame holds only a priority",
      [
        frame(headers, END_STREAM | PRIORITY, 1, [...uint32(0), 16]),
        frame(continuation, 0, 1, AB),
        // These flags have no meaning on CONTINUATION.
        frame(continuation, END_HEADERS | PADDED | PRIORITY, 1, [0x63]),
      ],
      [{ id: 1, isLast: true, block: "abc" }],
    ],
    ["PRIORITY", [frame(priority, 0, 3, [...uint32(1), 16])], []],
    ["SETTINGS", [frame(settings, 1, 0)], [{ id: 0, type: settings, flags: 1, bytes: 0 }]],
  ])("parses the same whole or byte by byte: %s", (_, frames, expected) => {
    expect(read(frames)).toEqual(expected);
    expect(read(frames, 1)).toEqual(expected);
  });

  test("limits a header block to 64 KiB, including frame headers", () => {
    const blockOf = (lastBytes: number) => [
      frame(headers, 0, 1, Buffer.alloc(16_384)),
      ...[1, 2].map(() => frame(continuation, 0, 1, Buffer.alloc(16_384))),
      frame(continuation, END_HEADERS, 1, Buffer.alloc(lastBytes)),
    ];
    expect(read([...blockOf(16_384 - 4 * 9), ...blockOf(0)])).toHaveLength(2);
    expect(() => read(blockOf(16_385 - 4 * 9))).toThrow("a header block is too large");
  });

  test("does not retain a read buffer for a partial frame", async () => {
    const decoder = new HeaderDecoder(1_000);
    const input = new FrameInput({
      headers: (_id, _isLast, block) => decoder.decode(block),
      data: () => undefined,
      control: () => undefined,
    });
    const push = (): WeakRef<object> => {
      const frames = [frame(headers, END_HEADERS, 1, REQUEST), frame(data, 0, 1, Buffer.alloc(16_000))];
      const bytes = Buffer.from(
        Uint8Array.from(Buffer.concat([PREFACE, SETTINGS, ...frames, Buffer.of(0)])).buffer,
      );
      input.push(bytes);
      return new WeakRef(bytes.buffer);
    };
    expect(await kept(new Map([["the bytes read", push()]]))).toEqual([]);
    // This keeps the input and the decoder reachable until after the check.
    input.push(frame(headers, END_HEADERS, 3, REQUEST).subarray(1));
  });

  const started = frame(headers, 0, 1);
  test.each([
    ["in the middle of a header block", [started, frame(continuation, END_HEADERS, 3)]],
    ["in the middle of a header block", [started, frame(data, 0, 1)]],
    ["in the middle of a header block", [started, frame(0xee, 0, 1)]],
    ["the padding is longer than the frame", [frame(data, PADDED, 1, [2, 0])]],
    ["the padding is longer than the frame", [frame(headers, PADDED, 1)]],
    ["too short for its priority fields", [frame(headers, PRIORITY, 1, uint32(0))]],
    ["a stream depends on itself", [frame(priority, 0, 1, [...uint32(RESERVED_BIT + 1), 16])]],
    ["belongs to a stream", [frame(rstStream, 0, 0, uint32(8))]],
    ["has 4 bytes, not 3", [frame(rstStream, 0, 1, Buffer.alloc(3))]],
    ["has 4 bytes, not 5", [frame(windowUpdate, 0, 1, Buffer.alloc(5))]],
    ["has 8 bytes, not 9", [frame(ping, 0, 0, Buffer.alloc(9))]],
    // The frame is rejected before any of its payload is buffered.
    ["a frame of 16385 bytes is too large", [frame(data, 0, 1, Buffer.alloc(16_385)).subarray(0, 9)]],
  ])("rejects an invalid frame: %s (%#)", (problem, frames) => {
    expect(() => read(frames)).toThrow(problem);
  });
});

describe("frame output", () => {
  function open() {
    const writes: Buffer[] = [];
    const socket = new InMemorySocket((bytes) => writes.push(Buffer.from(bytes)));
    const drained = vi.fn();
    return { writes, socket, drained, output: new FrameOutput(socket, connectionMemory().own, drained) };
  }
  const turn = () => new Promise((resolve) => setImmediate(resolve));

  test("writes every frame in order, for any sizes and any reading speed", async () => {
    const length = fc.oneof(fc.nat(20), fc.nat(3_000), fc.constantFrom(1_015, 1_016, 2_048, 2_049, 16_384));
    const turns = fc.array(fc.array(length, { maxLength: 12 }), { maxLength: 4 });
    const property = fc.property(turns, fc.boolean(), async (lengthsByTurn, isRead) => {
      const { writes, socket, output } = open();
      socket.isRead = isRead;
      const expected: Buffer[] = [];
      for (const lengths of lengthsByTurn) {
        for (const bytes of lengths) {
          const sent = [
            bytes % 10,
            bytes % 7,
            2 ** 30 + expected.length,
            bytesAt(expected.length, bytes),
          ] as const;
          output.frame(...sent);
          expected.push(frame(...sent));
        }
        await turn();
      }
      socket.isRead = true;
      await turn();
      expect(Buffer.concat(writes).equals(Buffer.concat(expected)), "the same bytes").toBe(true);
    });
    await fc.assert(property, propertyRuns(40));
  });

  test("coalesces the frames of one turn into one write, up to 64 KiB", async () => {
    const { writes, output } = open();
    for (const bytes of [1, 10_000, 1]) output.frame(data, 0, 1, Buffer.alloc(bytes));
    await turn();
    expect(writes).toHaveLength(1);
    for (let nth = 0; nth < 64; nth += 1) output.frame(data, 0, 1, Buffer.alloc(1_024 - 9));
    expect(writes.map(({ length }) => length)).toEqual([10_029, 64 * 1_024]);
  });

  test("is blocked while the socket is full", async () => {
    const { socket, drained, output } = open();
    socket.isRead = false;
    for (let nth = 0; nth < 5; nth += 1) output.frame(data, 0, 1, Buffer.alloc(16_384));
    await turn();
    output.flush();
    expect(output.isBlocked).toBe(true);
    drained.mockImplementation(() => ({ isBlocked: output.isBlocked }));
    socket.isRead = true;
    await turn();
    expect(drained).toHaveReturnedWith({ isBlocked: false });
  });

  test("drops frames without an error after the socket has ended", async () => {
    const { writes, socket, output } = open();
    const errors: unknown[] = [];
    socket.on("error", (error) => errors.push(error)).end();
    output.frame(ping, 0, 0, Buffer.alloc(8));
    await turn();
    expect({ writes, errors }).toEqual({ writes: [], errors: [] });
  });
});
