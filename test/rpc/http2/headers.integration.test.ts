// Tests header coding against the examples in RFC 7541 and against Node's HTTP/2 client.

import { once } from "node:events";
import { connect, constants, type IncomingHttpHeaders } from "node:http2";
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { decodeHuffman, HeaderDecoder } from "../../../src/rpc/http2/header-decoder.js";
import { encodeHeaders, encodeTrailers } from "../../../src/rpc/http2/header-encoder.js";
import { RequestHeaderReader } from "../../../src/rpc/http2/request-headers.js";
import { propertyRuns } from "../../support/property.js";
import { literal, REQUEST, serverOf } from "./raw-client.js";

test("decodes the request examples of RFC 7541, with and without Huffman coding", () => {
  for (const blocks of [
    // C.3
    [
      "828684410f7777772e6578616d706c652e636f6d",
      "828684be58086e6f2d6361636865",
      "828785bf400a637573746f6d2d6b65790c637573746f6d2d76616c7565",
    ],
    // C.4
    [
      "828684418cf1e3c2e5f23a6ba0ab90f4ff",
      "828684be5886a8eb10649cbf",
      "828785bf408825a849e95ba97d7f8925a849e95bb8e8b4bf",
    ],
  ]) {
    const decoder = new HeaderDecoder(10_000);
    const get = (scheme: string, path: string) => [
      [":method", "GET"],
      [":scheme", scheme],
      [":path", path],
      [":authority", "www.example.com"],
    ];
    expect(blocks.map((block) => decoder.decode(Buffer.from(block, "hex")))).toEqual([
      get("http", "/"),
      [...get("http", "/"), ["cache-control", "no-cache"]],
      [...get("https", "/index.html"), ["custom-key", "custom-value"]],
    ]);
  }
});

test.each([
  [67, 1],
  [68, 2],
  [69, 2],
])("a table of %d bytes holds %d fields of 34 bytes", (tableBytes, kept) => {
  const decoder = new HeaderDecoder(100_000);
  decoder.decode(Buffer.from([0x3f, tableBytes - 31]));
  for (const letter of "abc") decoder.decode(Buffer.from(`\x40\x01${letter}\x01${letter}`));
  expect(decoder.decode(Buffer.from([0xbd + kept]))).toHaveLength(1);
  expect(() => decoder.decode(Buffer.from([0xbe + kept]))).toThrow("no header field with index");
});

test("a full table evicts its oldest field first", () => {
  const decoder = new HeaderDecoder(100_000);
  const added = (letter: string) =>
    Buffer.concat([
      Buffer.from([0x40, 1]),
      Buffer.from(letter),
      Buffer.from([0x7f, 0x81, 0x0e]),
      Buffer.alloc(1_920, letter),
    ]);
  for (const letter of "abc") decoder.decode(added(letter));
  // Two fields of 1,953 bytes fit in 4,096, so the third evicts the first.
  expect(decoder.decode(Buffer.from([0xbe, 0xbf]))?.map(([name]) => name)).toEqual(["c", "b"]);
  expect(() => decoder.decode(Buffer.from([0xc0]))).toThrow("no header field with index 64");
  // The client shrinks its table and grows it again.
  decoder.decode(Buffer.from([0x20, 0x3f, 0xe1, 0x1f]));
  expect(() => decoder.decode(Buffer.from([0xbe]))).toThrow("no header field with index 62");
});

test("never-indexed and non-indexed fields leave the table unchanged", () => {
  const decoder = new HeaderDecoder(10_000);
  // `authorization` has index 23 in the static table, and a 4-bit prefix holds at most 15.
  const fields = [0x00, 0x10].flatMap((kind) => [kind | 15, 8, 1, 0x61]);
  expect(decoder.decode(Buffer.from(fields))).toEqual([
    ["authorization", "a"],
    ["authorization", "a"],
  ]);
  expect(() => decoder.decode(Buffer.from([0xbe]))).toThrow("no header field with index 62");
});

test("a header list over the limit is rejected but still updates the table", () => {
  // Each field counts as 34 bytes.
  const added = (letters: string) =>
    Buffer.from([...letters].map((each) => `\x40\x01${each}\x01${each}`).join(""));
  const decoder = new HeaderDecoder(68);
  expect(decoder.decode(added("ab"))).toHaveLength(2);
  expect(decoder.decode(added("cdef"))).toBeUndefined();
  expect(decoder.decode(Buffer.from([0xbe]))).toEqual([["f", "f"]]);
  expect(new HeaderDecoder(67).decode(added("ab"))).toBeUndefined();
});

test("values of any length and all statuses round-trip, with names lower-cased", () => {
  const decoder = new HeaderDecoder(100_000);
  // These are the boundaries at which the encoded length grows by a byte.
  for (const length of [0, 126, 127, 128, 254, 255, 256, 16_510, 16_511, 16_512]) {
    const value = "é".repeat(length);
    expect(decoder.decode(encodeTrailers([["X-Value", value]])), `${length} bytes`).toEqual([
      ["x-value", value],
    ]);
  }
  for (let status = 200; status < 600; status += 1)
    expect(decoder.decode(encodeHeaders(status, []))).toEqual([[":status", String(status)]]);
});

test("shared header objects are frozen and inherit no properties", () => {
  const headers = new RequestHeaderReader(10_000).read(Buffer.concat([REQUEST, literal("constructor", "a")]));
  expect(Object.isFrozen(headers)).toBe(true);
  expect(Object.entries(headers).at(-1)).toEqual(["constructor", "a"]);
});

test("a connection caches only a few small header blocks", () => {
  const reader = new RequestHeaderReader(100_000);
  const read = (...bytes: readonly number[]) => reader.read(Buffer.from([...REQUEST, ...bytes]));
  const first = read();
  expect(read()).toBe(first);
  for (let nth = 0; nth < 16; nth += 1) read(...literal("x-nth", String(nth)));
  expect(read()).not.toBe(first);
  // `accept-encoding: gzip, deflate` is one byte on the wire.
  const many = Buffer.alloc(100, 0x90);
  expect(read(...many)).not.toBe(read(...many));
});

test("blocks that differ only in non-text bytes are cached separately", () => {
  const reader = new RequestHeaderReader(10_000);
  const methods = [0x82, 0x83].map((method) => reader.read(Buffer.from([method, 0x86, 0x84])));
  expect(methods).toMatchObject([{ ":method": "GET" }, { ":method": "POST" }]);
});

test("Huffman padding must consist of at most seven one bits", () => {
  expect(decodeHuffman(Buffer.alloc(0))).toBe("");
  expect(decodeHuffman(Buffer.from("1f", "hex"))).toBe("a");
  expect(decodeHuffman(Buffer.from("18", "hex"))).toBeUndefined();
  expect(decodeHuffman(Buffer.from("ff", "hex"))).toBeUndefined();
  expect(decodeHuffman(Buffer.from("1fff", "hex"))).toBeUndefined();
});

const name = fc.stringMatching(/^x-[a-z0-9_-]{1,20}$/);
// Values are Latin-1 and trimmed, because surrounding whitespace is not part of a value.
const value = fc
  .array(fc.oneof(fc.integer({ min: 0x20, max: 0x7e }), fc.integer({ min: 0x80, max: 0xff })), {
    maxLength: 200,
  })
  .map((codes) => String.fromCharCode(...codes).trim());
const fields = fc.dictionary(name, value, { maxKeys: 8 });

test("fields from Node's client round-trip as headers and trailers", async () => {
  const server = await serverOf(
    (stream) =>
      stream.receive({
        data: () => undefined,
        end: () => {
          const own = Object.entries(stream.headers).flatMap(([name, value]) =>
            name.startsWith("x-") && typeof value === "string" ? [[name, value] as const] : [],
          );
          stream.respond(encodeHeaders(201, own));
          stream.end(Buffer.from("x"), encodeTrailers(own));
        },
      }),
    { maxConcurrentStreams: 1_000 },
  );
  const session = connect(`http://127.0.0.1:${server.port}`);
  const plain = (headers: IncomingHttpHeaders) =>
    Object.fromEntries(Object.entries(headers).filter(([name]) => name.startsWith("x-")));
  await fc.assert(
    fc.property(fields, async (sent) => {
      const stream = session.request({ ":path": "/", ...sent });
      const trailers = once(stream, "trailers");
      const [headers] = await once(stream, "response");
      stream.resume();
      expect([headers[":status"], plain(headers), plain((await trailers)[0])]).toEqual([201, sent, sent]);
    }),
    propertyRuns(100),
  );
  session.destroy();
  await server.close();
});

test("cached blocks reflect table changes made by headers and trailers", async () => {
  const added = (value: string) => Buffer.from([0x40, 3, ...Buffer.from("x-a"), 1, ...Buffer.from(value)]);
  const begin = [added("1"), added("2")];
  const step = fc.record({
    block: fc.constantFrom(...begin, Buffer.from([0xbe]), Buffer.from([0xbf])),
    followsBody: fc.boolean(),
  });
  await fc.assert(
    fc.property(fc.array(step, { minLength: 4, maxLength: 12 }), (sequence) => {
      const reader = new RequestHeaderReader(10_000);
      const decoder = new HeaderDecoder(10_000);
      for (const { block, followsBody } of [
        ...begin.map((block) => ({ block, followsBody: false })),
        ...sequence,
      ]) {
        const fields = decoder.decode(block);
        if (followsBody) expect(reader.skip(block)).toEqual(fields);
        else expect(reader.read(Buffer.concat([REQUEST, block]))).toHaveProperty("x-a", fields?.[0]?.[1]);
      }
    }),
    propertyRuns(100),
  );
});

test("cached blocks reflect table changes made by an oversized request", () => {
  const reader = new RequestHeaderReader(200);
  const read = (fields: string) => reader.read(Buffer.concat([REQUEST, Buffer.from(fields, "latin1")]));
  const added = (value: string) => `\x40\x03x-a\x01${value}`;
  const newest = "\xbe";
  read(added("1"));
  expect(read(newest)).toHaveProperty("x-a", "1");
  expect(read(added("2").repeat(9))).toBe("tooLarge");
  expect(read(newest)).toHaveProperty("x-a", "2");
});

test("repeated headers are joined as in Node.js", () => {
  const fields = ["cookie", "set-cookie", "x-a"].flatMap((name) => [literal(name, "1"), literal(name, "2")]);
  const headers = new RequestHeaderReader(10_000).read(Buffer.concat([REQUEST, ...fields]));
  expect(headers).toMatchObject({ cookie: "1; 2", "set-cookie": ["1", "2"], "x-a": "1, 2" });
});

test("fields that HTTP/2 forbids are rejected in requests and never sent", () => {
  const read = (name: string, value: string) =>
    new RequestHeaderReader(10_000).read(Buffer.concat([REQUEST, literal(name, value)]));
  const unfit = [
    ...["connection", "keep-alive", "proxy-connection", "transfer-encoding", "upgrade", "te", "a b", ""].map(
      (name) => [name, "chunked"] as const,
    ),
    ...[" a", "a ", "\ta", "a\t", "a\nb", "a\rb", "a\0b"].map((value) => ["x-a", value] as const),
  ];
  for (const [name, value] of unfit) {
    expect([name, value, read(name, value)]).toEqual([name, value, "malformed"]);
    expect(() => encodeTrailers([[name, value]]), `: `).toThrow(TypeError);
  }
  expect(read("te", "trailers")).toMatchObject({ te: "trailers" });
});

test("static table indexes match Node's in both directions", async () => {
  /** These headers describe the connection or the body, or are parsed into a list. */
  const others = [
    "connection",
    "http2-settings",
    "keep-alive",
    "proxy-connection",
    "te",
    "transfer-encoding",
  ];
  others.push("upgrade", "content-length", "set-cookie", "host");
  const names = Object.entries(constants).flatMap(([key, name]) =>
    key.startsWith("HTTP2_HEADER_") && typeof name === "string" && /^[a-z]/.test(name) ? [name] : [],
  );
  const sent = Object.fromEntries(
    names.filter((name) => !others.includes(name)).map((name) => [name, `of ${name}`]),
  );
  expect(Object.keys(sent).length).toBeGreaterThan(40);
  let received: object = {};
  const server = await serverOf((stream) => {
    received = { ...stream.headers };
    const fields = Object.entries(stream.headers).flatMap(([name, value]) =>
      name in sent && typeof value === "string" ? [[name, value] as const] : [],
    );
    stream.respond(encodeHeaders(200, fields));
    stream.end();
  });
  const session = connect(`http://127.0.0.1:${server.port}`);
  const [responded] = await once(session.request(sent).resume(), "response");
  expect(received).toMatchObject(sent);
  expect(responded).toMatchObject(sent);
  session.destroy();
  await server.close();
});
