// A file on a disk with a write cache. After a power cut, each sector holds any version that it has had since the last flush,
// independently of all others, and the file has any length in between.

export const SECTOR_BYTES = 512;
export const PAGE_BYTES = 4_096;
export const PAGE_SECTORS = PAGE_BYTES / SECTOR_BYTES;
const ZEROS = Buffer.alloc(SECTOR_BYTES);

/** The bytes of a file. Sectors are never changed, so contents share them. */
export interface Content {
  readonly sectors: readonly (Buffer | undefined)[];
  readonly size: number;
}

/** Selects a sector's version: 0 is the one on the disk, and `newest` the one in the cache. */
export type Choice = (sector: number, newest: number) => number;

export const LOST: Choice = () => 0;
export const KEPT: Choice = (_sector, newest) => newest;

/** A value since the journal's record with this number. */
interface Version<Value> {
  readonly record: number;
  readonly value: Value;
}

export function sectorOf({ sectors }: Pick<Content, "sectors">, sector: number): Buffer {
  return sectors[sector] ?? ZEROS;
}

export function bytesOf(content: Content): Buffer {
  const length = Math.ceil(content.size / SECTOR_BYTES);
  return Buffer.concat(
    Array.from({ length }, (_, sector) => sectorOf(content, sector)),
    content.size,
  );
}

function sectorsOf(page: number): number[] {
  return Array.from({ length: PAGE_SECTORS }, (_, at) => page * PAGE_SECTORS + at);
}

export class CachedFile {
  #cache: (Buffer | undefined)[] = [];
  #disk: (Buffer | undefined)[] = [];
  #diskSize = 0;
  readonly #dirty = new Map<number, readonly Version<Buffer>[]>();
  #sizes: readonly Version<number>[] = [];

  /** What a process reads. */
  get cached(): Content {
    return { sectors: [...this.#cache], size: this.size };
  }

  /** What remains if nothing unflushed does. */
  get durable(): Content {
    return this.after(LOST, this.#diskSize);
  }

  get size(): number {
    return this.#sizes.at(-1)?.value ?? this.#diskSize;
  }

  /** The number of unflushed versions of each sector that has any. */
  get unflushed(): ReadonlyMap<number, number> {
    return new Map([...this.#dirty].map(([sector, versions]) => [sector, versions.length]));
  }

  /** The clean pages that differ from the disk. Only a failed flush leaves any. */
  get stalePages(): readonly number[] {
    const pages = Array.from({ length: Math.ceil(this.size / PAGE_BYTES) }, (_, page) => page);
    const differs = (sector: number): boolean =>
      !(this.#cache[sector] ?? ZEROS).equals(this.#disk[sector] ?? ZEROS);
    return pages.filter(
      (page) => sectorsOf(page).some(differs) && !sectorsOf(page).some((sector) => this.#dirty.has(sector)),
    );
  }

  /** The lengths that a power cut can leave: those that the file has had, and whole pages in between. */
  get possibleSizes(): readonly number[] {
    const sizes = new Set([this.#diskSize, ...this.#sizes.map(({ value }) => value)]);
    const [least, most] = [Math.min(...sizes), Math.max(...sizes)];
    for (let page = Math.ceil(least / PAGE_BYTES); page * PAGE_BYTES < most; page += 1)
      sizes.add(page * PAGE_BYTES);
    return [...sizes];
  }

  /** Returns what a power cut leaves. */
  after(choice: Choice, size = this.size): Content {
    const sectors = [...this.#disk];
    for (const [sector, versions] of this.#dirty)
      sectors[sector] = versions[choice(sector, versions.length) - 1]?.value ?? sectors[sector];
    sectors.length = Math.ceil(size / SECTOR_BYTES);
    return { sectors, size };
  }

  write(record: number, offset: number, bytes: Buffer): void {
    const end = offset + bytes.length;
    this.#overwrite(record, offset, bytes);
    if (bytes.length > 0 && end > this.size) this.#sizes = [...this.#sizes, { record, value: end }];
  }

  truncate(record: number, size: number): void {
    this.#overwrite(record, size, Buffer.alloc(Math.max(0, this.size - size)));
    this.#sizes = [...this.#sizes, { record, value: size }];
  }

  /** Makes the records before `covered` durable. */
  flush(covered: number): void {
    for (const sector of this.#dirty.keys()) this.#flushSector(sector, covered);
    this.#diskSize = this.#sizes.findLast(({ record }) => record < covered)?.value ?? this.#diskSize;
    this.#sizes = this.#sizes.filter(({ record }) => record >= covered);
  }

  /** Makes only these bytes durable, as a write with O_DSYNC does. */
  flushRange(offset: number, length: number): void {
    for (let sector = Math.floor(offset / SECTOR_BYTES); sector * SECTOR_BYTES < offset + length; sector += 1)
      this.#flushSector(sector, Number.POSITIVE_INFINITY);
    this.#diskSize = Math.max(this.#diskSize, offset + length);
  }

  /** After a failed flush, Linux keeps the pages in its cache as clean, although they may not have reached the disk. */
  failFlush(choice: Choice, size = this.size): void {
    this.#disk = [...this.after(choice, size).sectors];
    this.#diskSize = size;
    this.#dirty.clear();
    this.#sizes = [];
  }

  /** Drops a clean page from the cache, so that a process reads it from the disk. */
  evict(page: number): void {
    for (const sector of sectorsOf(page)) this.#cache[sector] = this.#disk[sector];
  }

  losePower(choice: Choice, size: number): void {
    this.failFlush(choice, size);
    this.#cache = [...this.#disk];
  }

  /** The kernel writes whole pages, so the neighbours of the written sectors become dirty too. */
  #overwrite(record: number, offset: number, bytes: Buffer): void {
    if (bytes.length === 0) return;
    const end = offset + bytes.length;
    const endSector = Math.ceil(end / PAGE_BYTES) * PAGE_SECTORS;
    for (let sector = Math.floor(offset / PAGE_BYTES) * PAGE_SECTORS; sector < endSector; sector += 1) {
      const start = sector * SECTOR_BYTES;
      const value = Buffer.from(this.#cache[sector] ?? ZEROS);
      const [from, to] = [Math.max(offset, start), Math.min(end, start + SECTOR_BYTES)];
      if (from < to) bytes.copy(value, from - start, from - offset, to - offset);
      const versions = this.#dirty.get(sector) ?? [];
      const previous = versions.at(-1)?.value ?? this.#disk[sector] ?? ZEROS;
      const isChanged = !value.equals(previous);
      this.#cache[sector] = isChanged ? value : previous;
      if (isChanged) this.#dirty.set(sector, [...versions, { record, value }]);
    }
  }

  #flushSector(sector: number, covered: number): void {
    const versions = this.#dirty.get(sector) ?? [];
    this.#disk[sector] = versions.findLast(({ record }) => record < covered)?.value ?? this.#disk[sector];
    const later = versions.filter(({ record }) => record >= covered);
    if (later.length > 0) this.#dirty.set(sector, later);
    else this.#dirty.delete(sector);
  }
}
