// Each chunk is a header block of one connection. A block is decoded or refused with COMPRESSION_ERROR, its fields stay within the
// limit, and the cache of blocks never changes what a request means.

import assert from "node:assert/strict";
import { constants } from "node:http2";
import { HeaderDecoder } from "../../../src/rpc/http2/header-decoder.js";
import { ConnectionError } from "../../../src/rpc/http2/protocol.js";
import { RequestHeaderReader } from "../../../src/rpc/http2/request-headers.js";
import type { Field } from "../../../src/rpc/http2/static-table.js";
import { hpackText } from "../../rpc/http2/counting-client.js";
import type { Target } from "./target.js";

/** It is small, so that short inputs can exceed it, but above the size of a block that may be cached. */
const MAX_LIST_BYTES = 3_000;
/** Chunks are short, so a block that begins with this byte is followed by a literal that is too long for the cache. */
const LONG_MARK = 0x86;
const LONG_FIELD = Buffer.concat([Buffer.of(0), hpackText("x-long"), hpackText("l".repeat(2_100))]);

const blocks = (...hex: readonly string[]): Buffer[] => hex.map((each) => Buffer.from(each, "hex"));

export const target: Target = {
  seeds: [
    // The requests of RFC 7541, C.3 and C.4.
    blocks("828684410f7777772e6578616d706c652e636f6d", "828684be58086e6f2d6361636865", "828684be"),
    blocks("828684418cf1e3c2e5f23a6ba0ab90f4ff", "828785bf408825a849e95ba97d7f8925a849e95bb8e8b4bf"),
    // More different requests than the cache holds.
    Array.from({ length: 18 }, (_, nth) => Buffer.of(0x83, 0x86, 0x84, 0x01, 1, 0x61 + nth)),
    // A resized table, repeated cookies, and `te: trailers`.
    blocks("3f21838684600161be770162be", "8386840002746508747261696c657273"),
  ],

  run(input) {
    const decoder = new HeaderDecoder(MAX_LIST_BYTES);
    const reader = new RequestHeaderReader(MAX_LIST_BYTES);
    for (const chunk of input) {
      const block = chunk[0] === LONG_MARK ? Buffer.concat([chunk, LONG_FIELD]) : chunk;
      const fields = orRefusal(() => decoder.decode(block));
      const request = orRefusal(() => reader.read(block));
      if (fields === "refused") {
        assert.equal(request, "refused");
        return;
      }
      if (fields === undefined) assert.equal(request, "tooLarge");
      else checkRequest(fields, request);
    }
  },
};

function orRefusal<T>(decode: () => T): T | "refused" {
  try {
    return decode();
  } catch (error) {
    if (error instanceof ConnectionError && error.code === constants.NGHTTP2_COMPRESSION_ERROR)
      return "refused";
    throw error;
  }
}

function checkRequest(fields: readonly Field[], request: unknown): void {
  const listBytes = fields.reduce((bytes, [name, value]) => bytes + name.length + value.length + 32, 0);
  assert(listBytes <= MAX_LIST_BYTES, "the fields stay within the limit");
  const literals = fields.flatMap(([name, value]) => [Buffer.of(0), hpackText(name), hpackText(value)]);
  assert.deepEqual(request, new RequestHeaderReader(MAX_LIST_BYTES).read(Buffer.concat(literals)));
  if (request === "malformed") return;
  for (const [name, value] of fields) {
    assert.match(name, /^:?[!-9;-@[-~]+$/, "a name is visible ASCII in lower case");
    assert.doesNotMatch(value, /[\0\r\n]/, "a value cannot end its line");
  }
}
