// Generates random, mostly valid requests for etcd's v3 API. They use few keys so that they interact.

import { create, type MessageInitShape } from "@bufbuild/protobuf";
import {
  CompactionRequestSchema,
  Compare_CompareResult,
  Compare_CompareTarget,
  type CompareSchema,
  DeleteRangeRequestSchema,
  LeaseGrantRequestSchema,
  LeaseLeasesRequestSchema,
  LeaseRevokeRequestSchema,
  LeaseTimeToLiveRequestSchema,
  PutRequestSchema,
  RangeRequestSchema,
  type RequestOpSchema,
  TxnRequestSchema,
} from "../../../src/gen/etcd/rpc_pb.js";
import type { Random } from "../../../src/testing/time/random.js";

const KEYS = ["a", "a/1", "a/2", "b", "b\xff", "c", "\0", "\xff\xfe", "ü"].map((key) =>
  Buffer.from(key, "latin1"),
);
const ENDS = [...KEYS, Buffer.from("a0"), Buffer.from([0]), Buffer.from("d")];
const LEASES = [11n, 12n, 13n];
const NOTHING = Buffer.alloc(0);

export class Requests {
  /** The revision of the last response. */
  revision = 0n;
  compacted = 1n;

  constructor(private readonly random: Random) {}

  next() {
    const kind = this.random.int(0, 100);
    if (kind < 30) return { method: "put", request: create(PutRequestSchema, this.#put()) } as const;
    if (kind < 60)
      return { method: "range", request: create(RangeRequestSchema, this.#range(false)) } as const;
    if (kind < 68) {
      return { method: "deleteRange", request: create(DeleteRangeRequestSchema, this.#delete()) } as const;
    }
    if (kind < 88) return { method: "txn", request: create(TxnRequestSchema, this.#txn(2)) } as const;
    if (kind < 90) {
      const revision = this.revision - BigInt(this.random.int(0, 30)) + 2n;
      return { method: "compact", request: create(CompactionRequestSchema, { revision }) } as const;
    }
    if (kind < 94) {
      const request = { ID: this.random.pick(LEASES), TTL: 3_600n };
      return { method: "leaseGrant", request: create(LeaseGrantRequestSchema, request) } as const;
    }
    const ID = this.random.pick(LEASES);
    if (kind < 96)
      return { method: "leaseRevoke", request: create(LeaseRevokeRequestSchema, { ID }) } as const;
    if (kind < 99) {
      const request = create(LeaseTimeToLiveRequestSchema, { ID, keys: this.random.chance(0.7) });
      return { method: "leaseTimeToLive", request } as const;
    }
    return { method: "leaseLeases", request: create(LeaseLeasesRequestSchema) } as const;
  }

  #put(): MessageInitShape<typeof PutRequestSchema> {
    const [ignoreValue, ignoreLease] = [this.random.chance(0.08), this.random.chance(0.08)];
    return {
      key: this.#key(),
      value: ignoreValue && this.random.chance(0.9) ? NOTHING : Buffer.from(String(this.random.int(0, 5))),
      lease: this.random.chance(0.15) ? this.random.pick(LEASES) : 0n,
      prevKv: this.random.chance(0.4),
      ignoreValue,
      ignoreLease,
    };
  }

  #delete(): MessageInitShape<typeof DeleteRangeRequestSchema> {
    return { ...this.#span(), prevKv: this.random.chance(0.5) };
  }

  /** etcd does not detect that an open-ended deletion overlaps another write. This store rejects it (see docs/store/etcd.md). */
  #deleteAmongOthers(): MessageInitShape<typeof DeleteRangeRequestSchema> {
    const { rangeEnd, ...request } = this.#delete();
    return {
      ...request,
      rangeEnd: rangeEnd?.length === 1 && rangeEnd[0] === 0 ? Buffer.from("z") : (rangeEnd ?? NOTHING),
    };
  }

  /** Omits ranges with a sort target and a limit but no order: etcd then sorts only the first keys, while this store sorts all. */
  #range(isInTxn: boolean): MessageInitShape<typeof RangeRequestSchema> {
    const bound = () => (this.random.chance(0.08) ? this.revision - BigInt(this.random.int(0, 20)) : 0n);
    const [sortOrder, sortTarget] = [this.random.int(0, 3), this.random.int(0, 5)];
    const isPlain = sortOrder !== 0 || sortTarget === 0;
    return {
      ...this.#span(),
      limit: isPlain && this.random.chance(0.3) ? BigInt(this.random.int(0, 4)) : 0n,
      revision: this.random.chance(0.25) ? this.#pastRevision(isInTxn) : 0n,
      sortOrder,
      sortTarget,
      serializable: this.random.chance(0.3),
      keysOnly: this.random.chance(0.15),
      countOnly: this.random.chance(0.1),
      minModRevision: bound(),
      maxModRevision: bound(),
      minCreateRevision: bound(),
      maxCreateRevision: bound(),
    };
  }

  /** Unlike etcd, the store also rejects an unreadable revision in the branch of a transaction that is not taken. */
  #pastRevision(isInTxn: boolean): bigint {
    const revision = this.revision - BigInt(this.random.int(0, 12)) + 1n;
    return isInTxn && (revision < this.compacted || revision > this.revision) ? 0n : revision;
  }

  #txn(depth: number): MessageInitShape<typeof TxnRequestSchema> {
    const operations = () => Array.from({ length: this.random.int(0, 4) }, () => this.#operation(depth));
    return {
      compare: Array.from({ length: this.random.int(0, 3) }, () => this.#compare()),
      success: operations(),
      failure: operations(),
    };
  }

  #operation(depth: number): MessageInitShape<typeof RequestOpSchema> {
    const kind = this.random.int(0, 10);
    if (kind < 4) return { request: { case: "requestPut", value: this.#put() } };
    if (kind < 7) return { request: { case: "requestRange", value: this.#range(true) } };
    if (kind < 9 || depth === 0)
      return { request: { case: "requestDeleteRange", value: this.#deleteAmongOthers() } };
    return { request: { case: "requestTxn", value: this.#txn(depth - 1) } };
  }

  #compare(): MessageInitShape<typeof CompareSchema> {
    const number = this.revision - BigInt(this.random.int(0, 10));
    const targets = [
      {
        target: Compare_CompareTarget.VERSION,
        targetUnion: { case: "version", value: BigInt(this.random.int(0, 4)) },
      },
      { target: Compare_CompareTarget.CREATE, targetUnion: { case: "createRevision", value: number } },
      { target: Compare_CompareTarget.MOD, targetUnion: { case: "modRevision", value: number } },
      {
        target: Compare_CompareTarget.VALUE,
        targetUnion: { case: "value", value: Buffer.from(String(this.random.int(0, 5))) },
      },
      {
        target: Compare_CompareTarget.LEASE,
        targetUnion: { case: "lease", value: this.random.pick([0n, ...LEASES]) },
      },
    ] as const;
    const results = [
      Compare_CompareResult.EQUAL,
      Compare_CompareResult.NOT_EQUAL,
      Compare_CompareResult.GREATER,
      Compare_CompareResult.LESS,
    ];
    const rangeEnd = this.random.chance(0.2) ? this.random.pick(ENDS) : NOTHING;
    return { key: this.#key(), rangeEnd, result: this.random.pick(results), ...this.random.pick(targets) };
  }

  #span() {
    return { key: this.#key(), rangeEnd: this.random.chance(0.6) ? this.random.pick(ENDS) : NOTHING };
  }

  #key(): Buffer {
    return this.random.chance(0.01) ? NOTHING : this.random.pick(KEYS);
  }
}
