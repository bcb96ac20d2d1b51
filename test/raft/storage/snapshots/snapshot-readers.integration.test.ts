// Compares the stored bodies with a model: the newest, plus those being read. Readers open, read and close, repeatedly and
// concurrently, while newer snapshots are created or received.

import { readdirSync } from "node:fs";
import { create, fromBinary } from "@bufbuild/protobuf";
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { SnapshotMetadataSchema } from "../../../../src/gen/eraftpb_pb.js";
import { SnapshotDescriptorSchema } from "../../../../src/gen/records/raft_pb.js";
import { newConfState } from "../../../../src/raft/core/messages.js";
import type { SnapshotReader } from "../../../../src/raft/runtime/ports/snapshot-store.js";
import { SnapshotFiles } from "../../../../src/raft/storage/snapshots/snapshot-files.js";
import { propertyRuns } from "../../../support/property.js";
import { temporaryFolder } from "../../../support/temporary-folder.js";
import { MEMBERS } from "../support.js";

const KINDS = [
  "make",
  "make older",
  "receive",
  "open",
  "open",
  "open",
  "read",
  "close",
  "close",
  "close twice",
] as const;

interface Step {
  readonly kind: (typeof KINDS)[number];
  readonly nth: number;
}

const step: fc.Arbitrary<Step> = fc.record({ kind: fc.constantFrom(...KINDS), nth: fc.nat(1_000) });

interface Known {
  readonly id: string;
  readonly index: number;
}

interface Opened {
  readonly of: Known;
  readonly reader: SnapshotReader;
  isClosed: boolean;
}

class Harness {
  readonly #known: Known[] = [];
  readonly #readers: Opened[] = [];
  #there = new Set<Known>();
  #latest: Known | undefined;

  private constructor(
    private readonly dir: string,
    private readonly files: SnapshotFiles,
    /** Another node's store. */
    private readonly others: SnapshotFiles,
  ) {}

  static async begin(): Promise<Harness> {
    const dir = temporaryFolder();
    return new Harness(dir, await SnapshotFiles.open(dir), await SnapshotFiles.open(temporaryFolder()));
  }

  async run({ kind, nth }: Step): Promise<void> {
    const latest = this.#latest?.index ?? 10;
    if (kind === "make") this.#add(await make(this.files, latest + 1));
    else if (kind === "make older") this.#add(await make(this.files, latest - 1));
    else if (kind === "receive") this.#add(await this.#receive(latest + 1));
    else if (kind === "open") await this.#open(this.#known.at(-1 - (nth % 3)));
    else {
      const opened = this.#readers[nth % Math.max(1, this.#readers.length)];
      if (opened === undefined) return;
      if (kind === "read") await this.#read(opened);
      else await this.#close(opened, kind === "close" ? 1 : 2);
    }
    this.#check();
  }

  async end(): Promise<void> {
    for (const opened of this.#readers) await this.#close(opened, 1);
    this.#check();
    expect(readdirSync(this.dir).length).toBeLessThanOrEqual(1);
  }

  #add(known: Known): void {
    this.#known.push(known);
    this.#there.add(known);
    if (this.#latest === undefined || known.index >= this.#latest.index) this.#latest = known;
    this.#removeUnused();
  }

  async #receive(index: number): Promise<Known> {
    const known = await make(this.others, index);
    const snapshot = this.others.latest();
    if (snapshot === undefined) throw new Error("the new snapshot is missing");
    const receiver = await this.files.receive(fromBinary(SnapshotDescriptorSchema, snapshot.data));
    await receiver.write(0, bodyOf(index));
    await receiver.finish();
    await this.files.install(snapshot);
    return known;
  }

  async #open(of: Known | undefined): Promise<void> {
    if (of === undefined) return;
    const opening = this.files.openRead(of.id);
    if (this.#there.has(of)) this.#readers.push({ of, reader: await opening, isClosed: false });
    else await expect(opening).rejects.toMatchObject({ name: "SnapshotNotFound" });
  }

  async #read({ of, reader, isClosed }: Opened): Promise<void> {
    if (isClosed) return;
    const body = bodyOf(of.index);
    // The first half is read twice, which must not fail the checksum.
    for (const from of [0, 0, body.length / 2]) {
      const half = await reader.read(from, body.length / 2);
      expect(Buffer.from(half)).toEqual(body.subarray(from, from + body.length / 2));
    }
  }

  async #close(opened: Opened, times: number): Promise<void> {
    opened.isClosed = true;
    await Promise.all(Array.from({ length: times }, () => opened.reader.close()));
    this.#removeUnused();
  }

  #removeUnused(): void {
    const isRead = (known: Known) => this.#readers.some(({ of, isClosed }) => of === known && !isClosed);
    this.#there = new Set([...this.#there].filter((known) => known === this.#latest || isRead(known)));
  }

  #check(): void {
    expect(new Set(readdirSync(this.dir))).toEqual(new Set([...this.#there].map(({ id }) => `${id}.snap`)));
    expect(this.files.latest()?.metadata?.index).toBe(this.#latest && BigInt(this.#latest.index));
  }
}

function bodyOf(index: number): Buffer {
  return Buffer.alloc(100, `body ${index} `);
}

async function make(files: SnapshotFiles, index: number): Promise<Known> {
  const confState = newConfState({ voters: [1n] });
  const metadata = create(SnapshotMetadataSchema, { index: BigInt(index), term: 1n, confState });
  const { data } = await files.create(metadata, MEMBERS, (sink) => sink(bodyOf(index)));
  return { id: fromBinary(SnapshotDescriptorSchema, data).snapshotId, index };
}

test("keeps exactly the newest snapshot and those with open readers", async () => {
  const run = fc.property(fc.array(step, { minLength: 30, maxLength: 40, size: "max" }), async (steps) => {
    const harness = await Harness.begin();
    for (const next of steps) await harness.run(next);
    await harness.end();
  });
  await fc.assert(run, { ...propertyRuns(6), endOnFailure: true });
});
