// The name server of the nodes and clients. All nodes use one port, and each has a loopback address of its own, as pods do.

import { renameSync, writeFileSync } from "node:fs";

export interface NameRecord {
  /** Undefined if the name is missing. */
  readonly address?: string | undefined;
  readonly delayMs?: number;
}

export class Names {
  /** Where the nodes really are. */
  readonly #addresses = new Map<number, string>();
  readonly #faults = new Map<number, NameRecord>();
  #assigned = 0;

  constructor(readonly file: string) {}

  static of(id: number): string {
    return `node-${id}.test`;
  }

  addressOf(id: number): string | undefined {
    return this.#addresses.get(id);
  }

  /** Gives a node an address that no other one has had, and returns it. */
  assign(id: number): string {
    this.#assigned += 1;
    const address = `127.1.${Math.floor(this.#assigned / 250)}.${1 + (this.#assigned % 250)}`;
    this.#addresses.set(id, address);
    this.#publish();
    return address;
  }

  /** Overrides parts of a node's record until `heal`. */
  falsify(id: number, record: NameRecord): void {
    this.#faults.set(id, record);
    this.#publish();
  }

  heal(): void {
    this.#faults.clear();
    this.#publish();
  }

  #publish(): void {
    const records = [...this.#addresses].map(([id, address]) => [
      Names.of(id),
      { address, ...this.#faults.get(id) },
    ]);
    writeFileSync(`${this.file}.new`, JSON.stringify(Object.fromEntries(records)));
    renameSync(`${this.file}.new`, this.file);
  }
}
