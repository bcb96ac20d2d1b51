// A copy of the whole store, kept up to date by a watch, as caches and controllers do. Checks that all watchers receive the same
// changes, exactly once and in order, and that no read is older than a change already delivered.

import { create } from "@bufbuild/protobuf";
import { type KeyValue, RangeRequestSchema, WatchEvent_Kind } from "../../../src/gen/raftnode/kv_pb.js";
import type { KvStateMachine } from "../../../src/store/kv/kv-state-machine.js";
import { readRange } from "../../store/kv/read-at-once.js";

export const ALL = create(RangeRequestSchema, { range: { range: { case: "prefix", value: "" } } });

/** The changes of each revision, as the first watcher received them. */
export class DeliveredChanges {
  readonly #changes = new Map<bigint, string>();

  /** @returns the changes that other watchers received, if they differ */
  enter(revision: bigint, changes: string): string | undefined {
    const known = this.#changes.get(revision);
    if (known === undefined) this.#changes.set(revision, changes);
    return known === changes ? undefined : known;
  }
}

type CopiedEntry = Pick<KeyValue, "key" | "value" | "version" | "modRevision">;

/** The parts of a watch response that are used here. */
export interface WatchResponse {
  readonly revision: bigint;
  readonly events: readonly {
    readonly kind: WatchEvent_Kind;
    readonly entry?: CopiedEntry | undefined;
    readonly previous?: CopiedEntry | undefined;
    readonly previousOmitted: boolean;
  }[];
}

export class StoreCopy {
  #entries = new Map<string, CopiedEntry>();
  /** The copy contains all changes up to this revision. */
  #revision = 0n;

  constructor(
    private readonly owner: string,
    private readonly book: DeliveredChanges,
    private readonly violated: (invariant: string, what: string) => void,
  ) {}

  get revision(): bigint {
    return this.#revision;
  }

  /** Whether the copy equals this node's state. */
  agreesWith(machine: Pick<KvStateMachine, "read" | "revision">): boolean {
    if (machine.revision !== this.#revision) return false;
    const { entries } = readRange(machine, ALL);
    return (
      entries.length === this.#entries.size &&
      entries.every((entry) => isSame(entry, this.#entries.get(entry.key)))
    );
  }

  report(): string {
    return `${this.owner} has watched the store up to revision ${this.#revision}, with ${this.#entries.size} keys`;
  }

  /** Replaces the copy with the result of a read. */
  replace(entries: readonly CopiedEntry[], revision: bigint, readFrom: string): void {
    this.requireNothingLost(revision, readFrom);
    this.#entries = new Map(entries.map((entry) => [entry.key, entry]));
    this.#revision = revision;
  }

  requireNothingLost(revision: bigint, from: string): void {
    if (revision >= this.#revision) return;
    const what = `${this.owner} received revision ${this.#revision} from a watch, and then ${from} responded at revision ${revision}`;
    this.violated("reads are never older than delivered changes", what);
  }

  take({ revision, events }: WatchResponse): void {
    const changes = new Map<bigint, string>();
    let last = this.#revision + 1n;
    for (const event of events) {
      const { entry } = event;
      if (entry === undefined) continue;
      const { key, modRevision, version } = entry;
      if (modRevision < last || modRevision > revision) {
        this.#wrong(`${key} at revision ${modRevision}, between ${last} and ${revision}`);
      }
      last = modRevision;
      const words = `${key} ${version} ${Buffer.from(entry.value).toString()}`;
      changes.set(modRevision, `${changes.get(modRevision) ?? ""}${words};`);
      this.#change(event, entry);
    }
    for (const [at, words] of changes) {
      const others = this.book.enter(at, words);
      if (others !== undefined)
        this.#wrong(`${words} at revision ${at}, where other watchers received ${others}`);
    }
    // Every revision changes at least one key.
    if (revision !== this.#revision + BigInt(changes.size)) {
      this.#wrong(`${changes.size} revisions between ${this.#revision} and ${revision}`);
    }
    this.#revision = revision;
  }

  /** Applies a change. The copy must hold the key's previous value, or else a change was missed. */
  #change({ kind, previous, previousOmitted }: WatchResponse["events"][number], entry: CopiedEntry): void {
    const { key, version, modRevision } = entry;
    const known = this.#entries.get(key);
    const isDeleted = kind === WatchEvent_Kind.DELETE;
    const fits = isDeleted ? known !== undefined : version === (known?.version ?? 0n) + 1n;
    if (!fits || (!previousOmitted && !isSame(previous, known))) {
      const change = isDeleted ? "was deleted" : `got version ${version}`;
      this.#wrong(
        `${key} ${change} at revision ${modRevision}, and had version ${known?.version ?? 0n} before`,
      );
    }
    if (isDeleted) this.#entries.delete(key);
    else this.#entries.set(key, entry);
  }

  #wrong(what: string): void {
    this.violated("watches deliver every change once and in order", `${this.owner} received: ${what}`);
  }
}

function isSame(one: CopiedEntry | undefined, other: CopiedEntry | undefined): boolean {
  if (one === undefined || other === undefined) return one === other;
  return one.modRevision === other.modRevision && Buffer.compare(one.value, other.value) === 0;
}
