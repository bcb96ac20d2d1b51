// A StorageFault has a one-sentence message for operators, and separate fields for programs.

import { expect, test } from "vitest";
import { StorageFault } from "../../../src/raft/storage/storage-fault.js";

const DETAIL = { file: "raft.mdb", problem: "it is gone", remedy: "bring it back" };

test("a fault states the file, the problem and the remedy", () => {
  const fault = new StorageFault("gap", DETAIL);
  expect(String(fault)).toBe("StorageFault: raft.mdb: it is gone; bring it back");
  expect(fault).toMatchObject({ code: "gap", file: "raft.mdb", key: undefined, problem: "it is gone" });
  expect(fault).not.toHaveProperty("cause");
});

test("a fault includes the key and the cause if they are given", () => {
  const cause = new Error("EIO");
  const fault = new StorageFault("gap", { ...DETAIL, key: "/raft/entry/7", cause });
  expect(fault.message).toBe("raft.mdb, key /raft/entry/7: it is gone; bring it back");
  expect(fault.cause).toBe(cause);
});
