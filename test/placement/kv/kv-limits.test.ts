// How large a command may be follows from how large a value may be.

import { expect, test } from "vitest";
import { commandLimitBytes } from "../../../src/placement/kv/kv-limits.js";

const KIB = 1024;

test.each([
  [1, 1_536 * KIB],
  [1_024 * KIB, 1_536 * KIB],
  [1_536 * KIB, 1_600 * KIB],
])(
  "where a value may have %i bytes, a command may have %i: as many as in etcd at least",
  (value, command) => {
    expect(commandLimitBytes(value)).toBe(command);
  },
);
