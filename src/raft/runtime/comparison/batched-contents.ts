// Lets a machine that reads its state on another thread hand it to a scan in batches, so that no thread holds all records.

import type { ContentRecord, StateContents } from "../ports/state-machine.js";

type Batches = AsyncIterable<readonly ContentRecord[]>;

/** A property would be copied into the contents of a wrapper, whose `records` may differ. */
const batchesOfContents = new WeakMap<StateContents, Batches>();

/** The result can be read once: through `batchesOf`, or else through its `records`. */
export function batchedContents(batches: Batches, rest: Omit<StateContents, "records">): StateContents {
  let records: Promise<ContentRecord[]> | undefined;
  const contents: StateContents = {
    ...rest,
    get records(): Promise<ContentRecord[]> {
      records ??= collect(batches);
      // A copy of the contents reads this property, and may never wait for it.
      records.catch(() => {});
      return records;
    },
  };
  batchesOfContents.set(contents, batches);
  return contents;
}

export function batchesOf(contents: StateContents): Batches | undefined {
  return batchesOfContents.get(contents);
}

async function collect(batches: Batches): Promise<ContentRecord[]> {
  const records: ContentRecord[] = [];
  for await (const batch of batches) records.push(...batch);
  return records;
}
