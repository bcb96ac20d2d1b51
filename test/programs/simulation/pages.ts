// Lists several keys in small pages, each from a random node that may be behind or ahead of the previous one. All pages must come
// from the same state.

import { create } from "@bufbuild/protobuf";
import { type KeyValue, RangeRequestSchema } from "../../../src/gen/raftnode/kv_pb.js";
import type { Random } from "../../../src/testing/time/random.js";
import { readRange } from "../../store/kv/read-at-once.js";
import { type CallWorld, callHost } from "./calls.js";
import type { Host } from "./host.js";
import { type Held, type Register, TornTransaction } from "./registers.js";

const TIMEOUT_MS = 2_000;
const MAX_TRIES = 8;

export interface PagesWorld extends CallWorld {
  readonly hosts: () => readonly Host[];
}

/** Returns undefined if no node responded, or if the revision was compacted meanwhile. */
export async function readInPages(
  world: PagesWorld,
  random: Random,
  register: Register,
): Promise<(Held & { readonly revision: bigint }) | undefined> {
  const entries = new Map<string, KeyValue>();
  const limit = random.int(1, 3);
  let pageToken = new Uint8Array();
  for (let tries = 0; tries < MAX_TRIES; tries += 1) {
    const up = world.hosts().filter(({ state }) => state === "up");
    if (up.length === 0) return undefined;
    const range = { range: { case: "prefix" as const, value: `${register.name}-` } };
    const request = create(RangeRequestSchema, { range, limit, pageToken });
    const response = await callHost(world, random, random.pick(up), TIMEOUT_MS, async ({ node, machine }) => {
      await node.readIndex({ deadlineMs: TIMEOUT_MS });
      return readRange(machine, request);
    });
    if (response.kind === "refused" && response.code === "compacted") return undefined;
    if (response.kind !== "ok") continue;
    const { nextPageToken, revision } = response.value;
    for (const entry of response.value.entries) entries.set(entry.key, entry);
    if (nextPageToken.length === 0) return whole(world, register, entries, revision);
    pageToken = Uint8Array.from(nextPageToken);
  }
  return undefined;
}

function whole(
  { violated }: PagesWorld,
  register: Register,
  entries: ReadonlyMap<string, KeyValue>,
  revision: bigint,
): (Held & { readonly revision: bigint }) | undefined {
  try {
    return { ...register.read((key) => entries.get(key)), revision };
  } catch (error) {
    if (!(error instanceof TornTransaction)) throw error;
    violated("all pages of a range have one revision", `${error.message}, in pages of revision ${revision}`);
    return undefined;
  }
}
