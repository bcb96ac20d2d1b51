// Collects what an operator must know about an etcd snapshot. A file may have millions of findings, so the lists are limited.

const MAX_LISTED = 100;
const MAX_NAME_BYTES = 80;

export class Findings {
  readonly #listed: string[] = [];
  #count = 0;

  add(finding: string): void {
    this.#count += 1;
    if (this.#count <= MAX_LISTED) this.#listed.push(finding);
  }

  list(): readonly string[] {
    const more = this.#count - this.#listed.length;
    return more === 0 ? this.#listed : [...this.#listed, `and ${more} more`];
  }
}

export interface Report {
  /** Data that the store cannot hold, and that prevents a restore. */
  readonly obstacles: Findings;
  /** Things that a restore leaves behind, or that behave differently afterwards. */
  readonly notes: Findings;
}

/** Quotes a key or name, shortened and without control characters. */
export function quoted(name: Uint8Array | string): string {
  const bytes = Buffer.from(name);
  return JSON.stringify(
    bytes.toString("utf8", 0, MAX_NAME_BYTES) + (bytes.length > MAX_NAME_BYTES ? "..." : ""),
  );
}
