// A JSON request may contain many objects and arrive in chunks that are split anywhere.

import { Code } from "@connectrpc/connect";
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { JsonObjects } from "../../../src/rpc/protocols/json-gateway.js";
import { propertyRuns } from "../../support/property.js";

/** Splits `bytes` into chunks of the given sizes, followed by the remainder. */
async function* inPieces(bytes: Buffer, sizes: readonly number[]) {
  let at = 0;
  for (const size of [...sizes, bytes.length]) {
    yield bytes.subarray(at, at + size);
    at += size;
  }
}

async function read(text: string, sizes: readonly number[], maxBytes: number): Promise<unknown[]> {
  const objects: unknown[] = [];
  const reader = new JsonObjects(maxBytes);
  for await (const piece of inPieces(Buffer.from(text), sizes)) {
    for (const { body } of reader.push(piece)) objects.push(JSON.parse(Buffer.from(body).toString()));
  }
  reader.end();
  return objects;
}

test("parses every object wherever the input is split", async () => {
  // Braces, quotes and backslashes inside strings do not end an object.
  const text = fc.string({ unit: fc.constantFrom("{", "}", '"', "\\", "a", "ü", "\n"), maxLength: 8 });
  const object = fc.dictionary(text, fc.oneof(text, fc.dictionary(text, text, { maxKeys: 2 })), {
    maxKeys: 3,
    noNullPrototype: true,
  });
  const property = fc.property(
    fc.array(object, { maxLength: 5 }),
    fc.constantFrom("", "\n", " \r\n\t"),
    fc.array(fc.nat(30), { maxLength: 8 }),
    async (objects, space, sizes) => {
      const written = objects.map((each) => JSON.stringify(each) + space);
      // The limit applies to each object, not to the whole request.
      const maxBytes = Math.max(1, ...written.map((each) => Buffer.byteLength(each)));
      expect(JSON.stringify(await read(written.join(""), sizes, maxBytes))).toBe(JSON.stringify(objects));
    },
  );
  await fc.assert(property, propertyRuns(200));
});

test("enforces the exact size limit wherever the input is split", async () => {
  const text = `{"a":"${"x".repeat(42)}"}`;
  for (let cut = 0; cut <= text.length; cut += 1) {
    expect(await read(text, [cut], text.length)).toHaveLength(1);
    await expect(read(text, [cut], text.length - 1), `cut at ${cut}`).rejects.toMatchObject({
      name: "FrameTooLarge",
    });
  }
});

test.each([
  ["an unterminated oversized object", `{"a":"${"x".repeat(100)}`, { name: "FrameTooLarge" }],
  ["an oversized object", `{"a":"${"x".repeat(100)}"}`, { name: "FrameTooLarge" }],
  ["an oversized object after valid ones", `{}{}{"a":"${"x".repeat(100)}"}`, { name: "FrameTooLarge" }],
  ["an unterminated object", '{"a":1}{"b":', { code: Code.InvalidArgument }],
  ["a value that is not an object", "[1]", { code: Code.InvalidArgument }],
])("rejects %s", async (_, text, error) => {
  await expect(read(text, [20, 20, 20, 20], 50)).rejects.toMatchObject(error);
});
