// Tests resuming a snapshot when each MiB that the receiver reads from disk takes a full stall timeout. Time passes only during
// these reads.

import { appendFile, readFile } from "node:fs/promises";
import { join } from "node:path";
import { fromBinary } from "@bufbuild/protobuf";
import { expect, onTestFinished, test } from "vitest";
import { SnapshotDescriptorSchema } from "../../../../src/gen/records/raft_pb.js";
import type { SnapshotReceiver } from "../../../../src/raft/runtime/ports/snapshot-store.js";
import { SnapshotFiles } from "../../../../src/raft/storage/snapshots/snapshot-files.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";
import { crc32 } from "../../../../src/util/checksum.js";
import { beforeFileOperations } from "../../../support/failing-files.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { fileHandles } from "../../storage/support.js";
import { snapshotMessage } from "../support/doubles.js";
import { introduce, startTestNode } from "../support/pair.js";

const MiB = 1024 * 1024;
const STALL_MS = 100;
const BODY = Buffer.alloc(3 * MiB, "the state of a state machine, ");

interface Interruption {
  readonly arrived: number;
  /** Ends the attempt that delivered `arrived` bytes. */
  readonly end: (receiver: SnapshotReceiver, partFile: string) => Promise<void>;
  readonly restarts?: boolean;
  /** The total bytes that later attempts read for the checksum. */
  readonly readBytes: number;
}

const interruptions: Readonly<Record<string, Interruption>> = {
  "a lost connection": { arrived: 2 * MiB, end: (receiver) => receiver.suspend(), readBytes: 0 },
  "a restart": {
    arrived: 2 * MiB,
    end: (receiver) => receiver.suspend(),
    restarts: true,
    readBytes: 2 * MiB,
  },
  "a partly written chunk": {
    arrived: MiB,
    end: async (receiver, partFile) => {
      await receiver.suspend();
      await appendFile(partFile, BODY.subarray(MiB, 2 * MiB));
    },
    readBytes: 2 * MiB,
  },
  "a body that could not be renamed": {
    arrived: 3 * MiB,
    end: async (receiver) => {
      const finished = beforeFileOperations(
        () => receiver.finish(),
        (name) => (name === "rename" ? Promise.reject(new Error("EBUSY")) : undefined),
      );
      await expect(finished).rejects.toThrow("EBUSY");
    },
    readBytes: 3 * MiB,
  },
};

test.each(Object.entries(interruptions))(
  "after %s, a snapshot resumes on a slow disk and reads no byte twice",
  async (_event, { arrived, end, restarts = false, readBytes }) => {
    const message = snapshotMessage(1n, 2n, "s-1", BODY.length, crc32(BODY));
    const dir = temporaryFolder();
    const before = await SnapshotFiles.open(dir);
    const descriptor = fromBinary(SnapshotDescriptorSchema, message.snapshot?.data ?? new Uint8Array());
    const receiver = await before.receive(descriptor);
    await receiver.write(0, BODY.subarray(0, arrived));
    await end(receiver, join(dir, "s-1.part"));

    const clock = new ManualClock();
    const snapshots = restarts ? await SnapshotFiles.open(dir) : before;
    const limits = { snapshotStallMs: STALL_MS };
    const one = await startTestNode({ id: 1n, limits, sending: { clock } });
    const two = await startTestNode({ id: 2n, limits, receiving: { clock, snapshots } });
    introduce(one, two);
    one.snapshots.bodies.set("s-1", BODY);
    const disk = await slowDisk(clock);
    const reports = one.inbox.snapshotReports;
    // Each failed attempt waits for `STALL_MS`, so all but the last cover the time spent reading.
    const enough = readBytes / MiB + 1;
    while (reports.length < enough && reports.at(-1)?.delivered !== true) {
      const attempts = reports.length + 1;
      one.transport.send([message]);
      while (reports.length < attempts) await clock.settle();
    }
    expect(reports.at(-1)).toEqual({ id: 2n, delivered: true });
    expect(disk.readBytes).toBe(readBytes);
    expect(two.inbox.stepped).toHaveLength(1);
    expect(BODY.equals(await readFile(join(dir, "s-1.body")))).toBe(true);
  },
);

/** Makes every file read take `STALL_MS` until the test ends. */
async function slowDisk(clock: ManualClock): Promise<{ readonly readBytes: number }> {
  const disk = { readBytes: 0 };
  const handles = await fileHandles();
  const { read } = handles;
  const slow = new Proxy(read, {
    async apply(target, self, args) {
      const result = await Reflect.apply(target, self, args);
      disk.readBytes += result.bytesRead;
      await clock.advance(STALL_MS);
      return result;
    },
  });
  Reflect.set(handles, "read", slow);
  onTestFinished(() => void Reflect.set(handles, "read", read));
  return disk;
}
