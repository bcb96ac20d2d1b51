// The key-value state machine on a real LMDB file: valid and invalid commands, results that do not wait for the disk, bounded
// memory, and reopening.

import { statSync, truncateSync, writeFileSync } from "node:fs";
import fileSystem, { open as openFile } from "node:fs/promises";
import { syncBuiltinESMExports } from "node:module";
import { join } from "node:path";
import { create } from "@bufbuild/protobuf";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { DeleteRangeRequestSchema } from "../../../src/gen/raftnode/kv_pb.js";
import { encodeDeleteRange } from "../../../src/store/kv/commands/kv-command.js";
import { bodyForNewStore } from "../../../src/store/kv/disk/kv-snapshot-format.js";
import { KvStore } from "../../../src/store/kv/disk/kv-store.js";
import { NEWEST_COMMAND_FORMAT } from "../../../src/store/kv/kv-formats.js";
import { keySpan, prefixSpan } from "../../../src/store/kv/kv-key-range.js";
import { KvStateMachine } from "../../../src/store/kv/kv-state-machine.js";
import { RecordingLogger } from "../../raft/transport/support/doubles.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { openMachine } from "./open-machine.js";
import {
  allowCommand,
  applyAll,
  deleteCommand,
  entriesAt,
  inChunks,
  setCommand,
  snapshotBytes,
  textOf,
} from "./support.js";

describe("commands", () => {
  test("invalid commands are rejected with a reason and do not block later ones", async () => {
    const { machine } = await openMachine();
    const nonsense = (index: bigint, data: Uint8Array) => ({ index, term: 1n, data });
    const results = await applyAll(machine, [
      nonsense(1n, Uint8Array.of(0xff, 0xff, 0xff)),
      nonsense(2n, new Uint8Array()),
      setCommand(3n, "", "no key"),
      setCommand(4n, "é".repeat(513), "1,026 bytes"),
      setCommand(5n, "é".repeat(512), "1,024 bytes"),
      deleteCommand(6n, ""),
      nonsense(7n, encodeDeleteRange(create(DeleteRangeRequestSchema))),
    ]);
    expect(results.map(({ rejected }) => rejected)).toEqual([
      "the bytes are not a KvCommand",
      "the KvCommand holds no command that is known here",
      "key is empty: give 1 to 1,024 bytes of UTF-8",
      "key has more than 1,024 bytes of UTF-8 (at least 1,026): use a shorter one",
      "",
      "key is empty: give 1 to 1,024 bytes of UTF-8",
      "range is missing: give a key, a prefix or an interval",
    ]);
    expect(machine.recordCount).toBe(1n);
    await machine.flush();
    expect(textOf(machine, "é".repeat(512))).toBe("1,024 bytes");
  });

  test("values of any size are copied out of the command's buffer", async () => {
    const { machine } = await openMachine();
    const values = [0, 1, 4_096, 4_096, 1, 4_097, 9_000].map((length, at) => `${at}`.repeat(length));
    const commands = values.map((value, at) => setCommand(BigInt(at + 1), `k${at}`, value));
    await applyAll(machine, commands);
    for (const { data } of commands) data.fill(0);
    expect(values.map((_, at) => textOf(machine, `k${at}`))).toEqual(values);
  });

  test("a new store allows format 1, and has no origin until restored from a backup", async () => {
    const { machine } = await openMachine();
    const { commandFormats } = machine;
    expect([commandFormats.allowed, machine.origin]).toEqual([1, 0n]);
    await applyAll(machine, [{ index: 1n, term: 1n, data: commandFormats.allow(commandFormats.newest) }]);
    await machine.restore(
      2_000_000n,
      bodyForNewStore(inChunks(await snapshotBytes(machine), 100), 2_000_000n),
    );
    expect([commandFormats.allowed, machine.origin]).toEqual([NEWEST_COMMAND_FORMAT, 2_000_000n]);
  });

  test("a snapshot includes the history, but a restore into a new cluster drops it", async () => {
    const { machine } = await openMachine();
    await applyAll(machine, [allowCommand(1n), setCommand(2n, "a", "1"), setCommand(3n, "a", "2")]);
    const body = await snapshotBytes(machine);
    await machine.restore(3n, inChunks(body, 100));
    expect(entriesAt(machine, 1n)).toEqual(["a=1 v1"]);
    await machine.restore(2_000_000n, bodyForNewStore(inChunks(body, 100), 2_000_000n));
    expect(entriesAt(machine, machine.revision)).toEqual(["a=2 v2"]);
    for (const revision of [1n, 2n]) expect(() => entriesAt(machine, revision)).toThrow("was compacted");
  });

  test("watches are notified once changes are readable, and when the store closes", async () => {
    const { machine } = await openMachine();
    expect(machine.isWatched).toBe(false);
    const received: unknown[] = [];
    machine.history.onChange(keySpan(undefined), () =>
      received.push([machine.appliedIndex, machine.history.ended]),
    );
    expect(machine.isWatched).toBe(true);
    await applyAll(machine, [setCommand(1n, "a", "1"), setCommand(2n, "b", "1")]);
    await machine.close();
    expect(received).toEqual([
      [2n, false],
      [2n, true],
    ]);
  });

  test("entries without a command advance the applied index", async () => {
    const { machine } = await openMachine();
    expect(await machine.apply([], 9n)).toEqual([]);
    expect(machine.appliedIndex).toBe(9n);
    await machine.flush();
    expect(machine.durableIndex).toBe(9n);
  });

  test("applying an index twice violates an invariant", async () => {
    const { machine } = await openMachine();
    await applyAll(machine, [setCommand(3n, "a", "1")]);
    expect(() => machine.apply([setCommand(3n, "a", "1")], 4n)).toThrow(/already contains 3/);
    expect(() => machine.apply([], 2n)).toThrow(/already contains 3/);
  });
});

describe("durability", () => {
  test("results do not wait for the disk, and the durable index follows the flush", async () => {
    const { machine } = await openMachine();
    const results = machine.apply([setCommand(1n, "a", "1")], 1n);
    expect(results).toHaveLength(1);
    expect(machine.durableIndex).toBe(0n);
    await machine.flush();
    expect(machine.durableIndex).toBe(1n);
  });

  test("apply waits for the disk when too much is unflushed", async () => {
    const { machine } = await openMachine({ maxUnflushedBytes: 1_000 });
    expect(machine.apply([setCommand(1n, "a", "x".repeat(2_000))], 1n)).toHaveLength(1);
    const waiting = machine.apply([setCommand(2n, "b", "1")], 2n);
    expect(waiting).toBeInstanceOf(Promise);
    expect(machine.appliedIndex).toBe(1n);
    expect(await waiting).toHaveLength(1);
    expect([machine.appliedIndex, machine.durableIndex]).toEqual([2n, 1n]);
  });

  test("a read during a file swap fails with readDropped", async () => {
    const { machine } = await openMachine();
    const outcomes: unknown[] = [];
    const { open } = KvStore;
    const opening = vi.spyOn(KvStore, "open").mockImplementation(async (path) => {
      outcomes.push(
        await Promise.resolve()
          .then(() => machine.get("a"))
          .catch((error: unknown) => error),
      );
      return open(path);
    });
    onTestFinished(() => opening.mockRestore());
    await machine.clear();
    expect(outcomes).toMatchObject([{ code: "readDropped" }]);
    expect(machine.get("a")).toBeUndefined();
  });

  test("neither buffered changes nor a write in flight keep the process alive", async () => {
    const { machine } = await openMachine();
    const timers = () => process.getActiveResourcesInfo().filter((kind) => kind === "Timeout").length;
    const before = timers();
    void machine.apply([setCommand(1n, "a", "1")], 1n);
    const waiting = timers();
    const flushed = machine.flush();
    expect({ waiting, writing: timers() }).toEqual({ waiting: before, writing: before });
    await flushed;
  });

  test("get and apply throw after close", async () => {
    const { machine } = await openMachine();
    await machine.close();
    expect(() => machine.get("a")).toThrow(/closed/);
    expect(() => machine.apply([setCommand(1n, "a", "1")], 1n)).toThrow(/closed/);
  });
});

describe("disk failures", () => {
  /** Functions that make one step report a failure, even if it has taken effect. */
  const STEPS = {
    "writing changes": () => {
      const { write } = KvStore.prototype;
      vi.spyOn(KvStore.prototype, "write").mockImplementation(function (this: KvStore, ...given) {
        return this.path.endsWith("state.mdb")
          ? Promise.reject(new Error("the disk is broken"))
          : write.apply(this, given);
      });
    },
    "closing the old file": () => {
      const { close } = KvStore.prototype;
      vi.spyOn(KvStore.prototype, "close").mockImplementation(async function (this: KvStore) {
        await close.call(this);
        // The new file has a different name until the swap.
        if (this.path.endsWith("state.mdb")) throw new Error("the disk is broken");
      });
    },
    "replacing the file": () => {
      vi.spyOn(fileSystem, "rename").mockRejectedValueOnce(new Error("the disk is broken"));
      syncBuiltinESMExports();
    },
    "opening the new file": () => {
      vi.spyOn(KvStore, "open").mockRejectedValueOnce(new Error("the disk is broken"));
    },
  };

  test.each(Object.entries(STEPS))(
    "a failure in %s fails the store and its watches, but keeps durable data",
    async (_, breakStep) => {
      onTestFinished(() => {
        vi.restoreAllMocks();
        syncBuiltinESMExports();
      });
      const { machine: other } = await openMachine();
      await applyAll(other, [setCommand(1n, "a", "1"), setCommand(2n, "a", "2"), setCommand(3n, "a", "3")]);
      const body = await snapshotBytes(other);
      const logger = new RecordingLogger();
      const { dir, machine } = await openMachine({ logger });
      await applyAll(machine, [setCommand(1n, "a", "1")]);
      await machine.flush();
      await applyAll(machine, [setCommand(2n, "a", "2")]);
      let isNotified = false;
      machine.history.onChange(keySpan(undefined), () => {
        isNotified = true;
      });
      breakStep();
      const reason = "the disk is broken";
      await expect(machine.restore(3n, inChunks(body, 1_000))).rejects.toThrow(reason);
      expect({ isNotified, historyEnded: machine.history.ended }).toEqual({
        isNotified: true,
        historyEnded: true,
      });
      expect(() => machine.apply([setCommand(4n, "a", "4")], 4n)).toThrow(reason);
      expect(() => machine.get("b")).toThrow(reason);
      await expect(machine.snapshot()).rejects.toThrow(reason);
      const unread = inChunks(body, 1_000);
      await expect(machine.restore(3n, unread)).rejects.toThrow(reason);
      expect((await unread.next()).done, "a failed store read the snapshot body").toBe(false);
      expect(logger.lines).toMatchObject([{ level: "error", fields: { error: { message: reason } } }]);
      await machine.close();
      const { machine: again } = await openMachine({ dir });
      expect(again.appliedIndex).toBeGreaterThanOrEqual(1n);
      expect(textOf(again, "a")).toBe(`${again.appliedIndex}`);
    },
  );

  test("a failure during apply persists nothing of the batch, which can be applied again", async () => {
    onTestFinished(() => {
      vi.restoreAllMocks();
    });
    const { dir, machine } = await openMachine();
    const commands = ["a", "b", "c"].map((key, at) => setCommand(BigInt(at + 1), key, key));
    await applyAll(machine, commands.slice(0, 1));
    const { get } = KvStore.prototype;
    vi.spyOn(KvStore.prototype, "get").mockImplementation(function (this: KvStore, table, key) {
      if (key === "c") throw new Error("the disk is broken");
      return get.call(this, table, key);
    });
    expect(() => machine.apply(commands.slice(1), 3n)).toThrow("the disk is broken");
    await expect(machine.flush()).rejects.toThrow("the disk is broken");
    await machine.close();
    vi.restoreAllMocks();
    const { machine: again } = await openMachine({ dir });
    await applyAll(again, commands.slice(Number(again.appliedIndex)));
    expect(entriesAt(again, 3n)).toEqual(["a=a v1", "b=b v1", "c=c v1"]);
  });

  test("close rejects if the last write fails, and the store stays unusable", async () => {
    const { machine } = await openMachine();
    await applyAll(machine, [setCommand(1n, "a", "1")]);
    const writing = vi
      .spyOn(KvStore.prototype, "write")
      .mockRejectedValueOnce(new Error("the disk is broken"));
    onTestFinished(() => writing.mockRestore());
    const closing = vi.spyOn(KvStore.prototype, "close");
    onTestFinished(() => closing.mockRestore());
    await expect(machine.close()).rejects.toThrow("the disk is broken");
    expect(closing, "LMDB may never finish closing").not.toHaveBeenCalled();
    expect(() => machine.get("b")).toThrow("the disk is broken");
  });

  test("close leaves no timer, even if commands are applied meanwhile", async () => {
    vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] });
    onTestFinished(() => {
      vi.useRealTimers();
    });
    const { machine } = await openMachine();
    // LMDB has timers of its own.
    const others = vi.getTimerCount();
    await applyAll(machine, [setCommand(1n, "a", "1")]);
    expect(vi.getTimerCount()).toBe(others + 1);
    const closing = machine.close();
    await applyAll(machine, [setCommand(2n, "a", "2")]);
    await closing;
    expect(vi.getTimerCount()).toBeLessThanOrEqual(others);
  });
});

describe("damaged files", () => {
  test.each([
    ["empty", Buffer.alloc(0), /the file is too short \(0 bytes\)/],
    ["full of zeros", Buffer.alloc(64 * 1024), /meta page 0: /],
    ["text", Buffer.alloc(64 * 1024, "hello "), /meta page 0: /],
  ])("a file that is %s is rejected with a clear error instead of a crash", async (_, content, message) => {
    const dir = temporaryFolder();
    writeFileSync(join(dir, "state.mdb"), content);
    await expect(KvStateMachine.open({ dir })).rejects.toThrow(message);
    await expect(KvStateMachine.open({ dir })).rejects.toThrow(/move the folder away.*member replace/);
  });

  test("a truncated file is rejected before LMDB reads past its end", async () => {
    const { dir, machine } = await openMachine();
    await applyAll(machine, [setCommand(1n, "a", "x".repeat(500_000))]);
    await machine.close();
    const path = join(dir, "state.mdb");
    // On Windows, LMDB pads the file by up to 256 KiB, so cutting off its end may remove no data.
    truncateSync(path, Math.floor(statSync(path).size / 2));
    await expect(KvStateMachine.open({ dir })).rejects.toThrow(/the file is too short/);
  });

  test("a value corrupted on disk is detected when the store opens", async () => {
    const { dir, machine } = await openMachine();
    await applyAll(machine, [setCommand(1n, "a", "needle-in-the-file")]);
    await machine.close();
    const file = await openFile(join(dir, "state.mdb"), "r+");
    const bytes = await file.readFile();
    for (let at = bytes.indexOf("needle"); at >= 0; at = bytes.indexOf("needle", at + 1)) {
      await file.write(Buffer.from("N"), 0, 1, at);
    }
    await file.close();
    await expect(KvStateMachine.open({ dir })).rejects.toThrow(/key "a": the checksum does not match/);
  });
});

test("an embedder reads records synchronously", async () => {
  const machine = await KvStateMachine.open({ dir: temporaryFolder() });
  const writes = ["b/2", "a", "b/1"].map((key, at) => setCommand(BigInt(at + 3), key, "v"));
  await applyAll(machine, [allowCommand(2n), ...writes]);
  expect([...machine.records(prefixSpan("b/"))].map(({ key }) => key)).toEqual(["b/1", "b/2"]);
  await machine.close();
});
