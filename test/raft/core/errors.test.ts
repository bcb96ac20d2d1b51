// The core's errors differ by class, name and code, so callers never need to compare messages.

import { describe, expect, test } from "vitest";
import { assertNever, invariant } from "../../../src/raft/core/errors.js";
import {
  ConfChangeError,
  ConfigInvalid,
  InvariantViolation,
  StorageError,
  type StorageErrorCode,
} from "../../../src/raft/core/index.js";

describe("core errors", () => {
  test.each([ConfChangeError, ConfigInvalid, InvariantViolation])(
    "an error is identified by its class and name: %o",
    (kind) => {
      const error = new kind("why");
      expect(error).toBeInstanceOf(Error);
      expect(error).toMatchObject({ name: kind.name, message: "why" });
      for (const other of [ConfChangeError, ConfigInvalid, InvariantViolation, StorageError]) {
        expect(error instanceof other).toBe(other === kind);
      }
    },
  );

  test.each<StorageErrorCode>([
    "compacted",
    "unavailable",
    "logTemporarilyUnavailable",
    "snapshotOutOfDate",
    "snapshotTemporarilyUnavailable",
  ])("a StorageError is identified by its code: %s", (code) => {
    expect(new StorageError(code)).toMatchObject({ name: "StorageError", code, message: code });
    expect(new StorageError(code, "more")).toMatchObject({ code, message: "more" });
  });
});

describe("invariants", () => {
  test("invariant() builds its message only on failure", () => {
    const explain = (): string => {
      throw new Error("explained for nothing");
    };
    expect(() => invariant(true, explain)).not.toThrow();
    expect(() => invariant(false, () => "why")).toThrow(new InvariantViolation("why"));
  });

  test("assertNever() throws an InvariantViolation", () => {
    expect(() => assertNever("other" as never)).toThrow(InvariantViolation);
  });
});
