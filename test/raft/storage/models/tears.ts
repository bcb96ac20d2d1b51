// Selects the contents to try among all that a power cut can leave of an LMDB file.

import { META_PAGES } from "../../../../src/raft/storage/lmdb/lmdb-file.js";
import type { Random } from "../../../../src/testing/time/random.js";
import { byChance } from "./cached-disk.js";
import { type CachedFile, type Choice, type Content, KEPT, LOST, PAGE_SECTORS } from "./cached-file.js";

export interface Effort {
  /** Up to this many unflushed pages, every subset of them is tried. */
  readonly allSubsetsUpTo: number;
  /** How many contents lack only one page, or only one sector. */
  readonly singlePages: number;
  readonly singleSectors: number;
  readonly shorterFiles: number;
  /** Each gives one content, in which about this share of the sectors has arrived. */
  readonly shares: readonly number[];
  /** Whether the tools read each content on which the log is started. */
  readonly runsTools: boolean;
}

export const EFFORTS = {
  thorough: {
    allSubsetsUpTo: 6,
    singlePages: 12,
    singleSectors: 48,
    shorterFiles: 3,
    shares: [0.1, 0.5, 0.9, 0.97],
    runsTools: true,
  },
  quick: {
    allSubsetsUpTo: 0,
    singlePages: 1,
    singleSectors: 2,
    shorterFiles: 1,
    shares: [0.9],
    runsTools: false,
  },
} as const satisfies Record<string, Effort>;

const pageOf = (sector: number): number => Math.floor(sector / PAGE_SECTORS);

export function* tearsOf(file: CachedFile, effort: Effort, random: Random): Generator<Content> {
  yield file.durable;
  const { unflushed, possibleSizes } = file;
  if (unflushed.size === 0) return;
  if (possibleSizes.length > 1)
    for (let nth = 0; nth < effort.shorterFiles; nth += 1) yield file.after(KEPT, random.pick(possibleSizes));
  const sectors = [...unflushed.keys()].filter((sector) => pageOf(sector) >= META_PAGES);
  for (const meta of metaChoices(unflushed))
    for (const data of dataChoices(sectors, effort, random))
      yield file.after((sector, newest) => (pageOf(sector) < META_PAGES ? meta : data)(sector, newest));
}

/** Yields every combination of the versions of the two meta pages. Only their first sectors change. */
function* metaChoices(unflushed: ReadonlyMap<number, number>): Generator<Choice> {
  for (let first = 0; first <= (unflushed.get(0) ?? 0); first += 1)
    for (let second = 0; second <= (unflushed.get(PAGE_SECTORS) ?? 0); second += 1)
      yield (sector, newest) => Math.min(newest, pageOf(sector) === 0 ? first : second);
}

function* dataChoices(sectors: readonly number[], effort: Effort, random: Random): Generator<Choice> {
  const pages = [...new Set(sectors.map(pageOf))];
  if (pages.length <= effort.allSubsetsUpTo) {
    for (let subset = 0; subset < 2 ** pages.length; subset += 1)
      yield (sector, newest) => ((subset >> pages.indexOf(pageOf(sector))) & 1) * newest;
  } else {
    yield LOST;
    yield KEPT;
    for (const lost of random.shuffled(pages).slice(0, effort.singlePages))
      yield (sector, newest) => (pageOf(sector) === lost ? 0 : newest);
  }
  if (pages.length === 0) return;
  // A single old sector is the hardest to notice.
  for (const lost of random.shuffled(sectors).slice(0, effort.singleSectors))
    yield (sector, newest) => (sector === lost ? random.int(0, newest) : newest);
  for (const share of effort.shares) yield byChance(random, share);
}
