// Finds the records in which the members of a group differ. A first comparison shows which buckets of keys differ, and a second
// one lists the records of those, so that only a small part of a large state is transferred.

import { Code, ConnectError, createClient, type Transport } from "@connectrpc/connect";
import {
  type InspectedRecord,
  type InspectStateResponse,
  RaftAdminService,
} from "../gen/raftnode/admin_pb.js";
import { type CompareStatesResponse, RaftMetricsService } from "../gen/raftnode/metrics_pb.js";
import type { LogIndex, NodeId } from "../raft/core/types.js";
import type { StateComparison } from "../raft/runtime/comparison/verdict.js";

export interface DiffedMember {
  readonly id: NodeId;
  readonly transport: Transport;
}

export interface RecordDifference {
  readonly key: string;
  /** Each value with the members that have it. It is undefined for those that lack the record. */
  readonly values: readonly { readonly nodes: readonly NodeId[]; readonly value: string | undefined }[];
}

export interface StateDiff extends StateComparison {
  readonly differences: readonly RecordDifference[];
  /** False if more records differ than are listed. */
  readonly complete: boolean;
}

interface Inspected {
  readonly comparison: CompareStatesResponse;
  /** Only the members whose states were compared. */
  readonly scans: ReadonlyMap<NodeId, InspectStateResponse>;
}

/** Half of what a member lists at most, because buckets are not equally full. */
const WANTED_RECORDS = 2_000;
const MAX_BUCKETS = 100;

/** @param members those that respond, the leader first @throws ConnectError */
export async function diffStates(members: readonly DiffedMember[], timeoutMs: number): Promise<StateDiff> {
  const first = await inspect(members, [], timeoutMs);
  const buckets = differingBuckets(first).slice(0, bucketsPerPass(first));
  const last = buckets.length === 0 ? first : await inspect(members, buckets, timeoutMs);
  const { index, majority, differing } = last.comparison;
  const isTruncated = [...last.scans.values()].some(({ truncated }) => truncated);
  const isWhole = differing.every((id) => last.scans.has(id)) && !isTruncated;
  const complete = isWhole && differingBuckets(last).every((bucket) => buckets.includes(bucket));
  return { index, majority, differing, differences: differencesOf(last), complete };
}

async function inspect(
  members: readonly DiffedMember[],
  buckets: number[],
  timeoutMs: number,
): Promise<Inspected> {
  const [leader] = members;
  if (leader === undefined) throw new RangeError("there is no replica to compare");
  const streams = new AbortController();
  // Connect would keep its own timer for a stream that is not read to its end, and with it the process.
  const late = new ConnectError(`the states were not compared within ${timeoutMs} ms`, Code.DeadlineExceeded);
  const deadline = setTimeout(() => streams.abort(late), timeoutMs);
  try {
    const listening = await Promise.all(
      members.map(async ({ id, transport }) => {
        const options = { signal: streams.signal };
        const scans = createClient(RaftAdminService, transport)
          .inspectState({ buckets }, options)
          [Symbol.asyncIterator]();
        await scans.next();
        return { id, scans };
      }),
    );
    const comparison = await createClient(RaftMetricsService, leader.transport).compareStates(
      {},
      { timeoutMs },
    );
    const compared = [...comparison.majority, ...comparison.differing];
    const scans = new Map<NodeId, InspectStateResponse>();
    for (const { id, scans: stream } of listening) {
      const scan = compared.includes(id) ? await scanAt(stream, comparison.index) : undefined;
      if (scan !== undefined) scans.set(id, scan);
    }
    return { comparison, scans };
  } finally {
    clearTimeout(deadline);
    streams.abort();
  }
}

/** Skips the scans of earlier comparisons. */
async function scanAt(
  stream: AsyncIterator<InspectStateResponse>,
  index: LogIndex,
): Promise<InspectStateResponse | undefined> {
  for (let next = await stream.next(); next.done !== true; next = await stream.next())
    if (next.value.index >= index) return next.value.index === index ? next.value : undefined;
  return undefined;
}

function differingBuckets({ scans }: Inspected): number[] {
  const [first = [], ...others] = [...scans.values()].map(({ digests }) => digests);
  return [...first.keys()].filter((bucket) => others.some((digests) => digests[bucket] !== first[bucket]));
}

function bucketsPerPass({ scans }: Inspected): number {
  const perBucket = [...scans.values()].map(
    ({ recordCount, digests }) => Number(recordCount) / digests.length,
  );
  return Math.max(1, Math.floor(WANTED_RECORDS / Math.max(WANTED_RECORDS / MAX_BUCKETS, ...perBucket)));
}

function differencesOf({ scans }: Inspected): RecordDifference[] {
  const members = [...scans]
    .map(([id, { records, truncated }]) => ({
      id,
      truncated,
      records: new Map(records.map((record) => [record.key, record])),
    }))
    .sort((a, b) => Number(a.id - b.id));
  const keys = new Set(members.flatMap(({ records }) => [...records.keys()]));
  return [...keys].sort().flatMap((key) => {
    const byDigest = new Map<
      InspectedRecord["digest"] | undefined,
      { nodes: NodeId[]; value: string | undefined }
    >();
    for (const { id, records, truncated } of members) {
      const record = records.get(key);
      if (record === undefined && truncated) continue;
      const same = byDigest.get(record?.digest) ?? { nodes: [], value: record?.value };
      same.nodes.push(id);
      byDigest.set(record?.digest, same);
    }
    return byDigest.size > 1 ? [{ key, values: [...byDigest.values()] }] : [];
  });
}
