// Compares the store's results and state, for random commands, with a model that copies all entries at every revision.

import { create, fromBinary, toBinary, toJson } from "@bufbuild/protobuf";
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { type KvCommand, KvCommandSchema, KvResultSchema } from "../../../src/gen/records/store_pb.js";
import { keyBytes } from "../../../src/store/kv/kv-key.js";
import { prefixSpan } from "../../../src/store/kv/kv-key-range.js";
import type { KvState } from "../../../src/store/kv/kv-state.js";
import { propertyRuns } from "../../support/property.js";
import { type PlainEntry, PlainStore } from "./plain-store.js";
import { encodeRandom, randomCommand } from "./random-commands.js";
import { eventsAt } from "./read-at-once.js";
import { memoryStore } from "./support.js";

type State = ReadonlyMap<string, PlainEntry>;

const hex = (key: string) => keyBytes(key).toString("hex");

const isNested = ({ command: { case: kind, value } }: KvCommand) =>
  kind === "etcdTxn" &&
  [...value.success, ...value.failure].some(({ request }) => request.case === "requestTxn");

function shown(entry: PlainEntry | undefined): string {
  if (entry === undefined) return "nothing";
  const { value, createRevision, modRevision, version, leaseId } = entry;
  // All bytes of a value are equal.
  return `${createRevision} ${modRevision} ${version} ${leaseId} ${value.length} ${value[0]} ${value.at(-1)}`;
}

/** Returns the net watch events of a revision. A key that is written and deleted within it needs no event. */
function netEvents({ history }: KvState, revision: bigint): string[] {
  const net = new Map<string, readonly [string, string]>();
  for (const { key, previous, record } of eventsAt(history, revision)) {
    net.set(hex(key), [net.get(hex(key))?.[0] ?? shown(previous), shown(record)]);
  }
  return [...net]
    .flatMap(([key, [before, after]]) => (before === after ? [] : [`${key}: ${before} > ${after}`]))
    .sort();
}

function changes(former: State = new Map(), state: State): string[] {
  return [...new Set([...former.keys(), ...state.keys()])]
    .filter((key) => former.get(key) !== state.get(key))
    .map((key) => `${key}: ${shown(former.get(key))} > ${shown(state.get(key))}`)
    .sort();
}

test("every result and every revision matches a plain model", async () => {
  const step = fc.record({ command: randomCommand, term: fc.constantFrom(1n, 1n, 1n, 2n) });
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 60, size: "max" }), (steps) => {
      const { state, apply } = memoryStore();
      const plain = new PlainStore();
      let index = 0n;
      for (const { command: init, term } of steps) {
        // Users and write ids have tests of their own.
        if (["auth", "member", "markTimeMs"].includes(init.command?.case ?? "")) continue;
        const data = encodeRandom({ ...(init.command && { command: init.command }) });
        const command = fromBinary(KvCommandSchema, data);
        index += 1n;
        const encodedResult = apply(data, term);
        const result = fromBinary(KvResultSchema, encodedResult);
        const { rejected } = result;
        // The model does not know which keys nested transactions may write.
        if (rejected.includes("duplicate key") && isNested(command)) continue;
        const expected = plain.apply(command, index, term);
        if (expected.rejected !== undefined && rejected !== "") expected.rejected = rejected;
        const same = create(KvResultSchema, expected);
        if (Buffer.compare(toBinary(KvResultSchema, same), encodedResult) === 0) continue;
        expect([command, toJson(KvResultSchema, result)]).toEqual([command, toJson(KvResultSchema, same)]);
      }
      expect([state.revision, state.compactedRevision, state.commandFormat]).toEqual([
        plain.revision,
        plain.compactedRevision,
        plain.commandFormat,
      ]);
      const last = plain.states.at(-1) ?? new Map<string, PlainEntry>();
      const leased = [...last].filter(([, { leaseId }]) => leaseId !== 0n);
      expect([state.recordCount, state.leases.keyCount]).toEqual([BigInt(last.size), leased.length]);
      const lives = [...state.leases].map(({ id, ttlMs, keys }) => [id, ttlMs, ...[...keys].map(hex).sort()]);
      expect(lives).toEqual(
        [...plain.leases].map(([id, ttlMs]) => [
          id,
          ttlMs,
          ...leased.flatMap(([key, { leaseId }]) => (leaseId === id ? [key] : [])).sort(),
        ]),
      );
      const read = { span: prefixSpan(""), limit: 1_000, maxBytes: 1_000_000, keysOnly: false };
      for (const [at, entries] of plain.states.entries()) {
        const revision = BigInt(at);
        if (revision < plain.compactedRevision) {
          expect(() => state.range({ ...read, revision })).toThrow(/was compacted/);
          continue;
        }
        const page = state.range({ ...read, revision });
        expect(page.entries.map((entry) => `${hex(entry.key)} ${shown(entry)}`)).toEqual(
          [...entries].sort(([a], [b]) => (a < b ? -1 : 1)).map(([key, entry]) => `${key} ${shown(entry)}`),
        );
        // The values that the compacted revision replaced are gone.
        if (revision > plain.compactedRevision)
          expect(netEvents(state, revision)).toEqual(changes(plain.states[at - 1], entries));
      }
    }),
    propertyRuns(30),
  );
});
