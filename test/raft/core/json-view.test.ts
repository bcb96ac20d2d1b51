import { expect, test } from "vitest";
import { toJson, withJson } from "../../../src/raft/core/json-view.js";

const view = () => ({
  id: 2n ** 64n - 1n,
  none: undefined,
  bytes: Uint8Array.of(1, 2, 3),
  addresses: new Map([[1n, "h:1"]]),
  inner: [{ term: 7n, share: 0.5, endless: Number.POSITIVE_INFINITY }],
});

const json = {
  id: "18446744073709551615",
  bytes: "AQID",
  addresses: { "1": "h:1" },
  inner: [{ term: "7", share: 0.5, endless: null }],
};

test("JSON.stringify serialises a view and each of its parts", () => {
  const made = withJson(view());
  expect(JSON.parse(JSON.stringify(made))).toEqual(json);
  expect(JSON.parse(JSON.stringify({ made }))).toEqual({ made: json });
  expect(JSON.stringify(made.addresses)).toBe('{"1":"h:1"}');
  expect(JSON.stringify(made.inner)).toBe('[{"term":"7","share":0.5,"endless":null}]');
  expect(toJson({ ...made, more: 1n })).toEqual({ ...json, more: "1" });
});

test("withJson does not affect comparing, spreading or cloning", () => {
  const made = withJson(view());
  expect(made).toStrictEqual(view());
  expect(Object.keys({ ...made })).toEqual(Object.keys(view()));
  expect(structuredClone(made)).toEqual(view());
});

test("withJson returns a frozen object unchanged", () => {
  const frozen = Object.freeze({ id: 1n });
  expect(withJson(frozen)).toBe(frozen);
  expect(toJson(frozen)).toEqual({ id: "1" });
});
