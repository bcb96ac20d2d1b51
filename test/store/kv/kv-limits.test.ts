import { expect, test } from "vitest";
import { commandLimitBytes } from "../../../src/store/kv/kv-limits.js";

const KIB = 1024;

test.each([
  [1, 1_536 * KIB],
  [1_024 * KIB, 1_536 * KIB],
  [1_536 * KIB, 1_600 * KIB],
])("a value limit of %i bytes gives a command limit of %i, never below etcd's", (value, command) => {
  expect(commandLimitBytes(value)).toBe(command);
});
