// The resource that the example's brokers write to. They append to one file, as does the test when a lease has ended. That orders
// all events without a clock.

import { appendFileSync, readFileSync } from "node:fs";

export interface Write {
  readonly partition: string;
  readonly epoch: number;
  /** The epoch of the writer's lease, which identifies its process. */
  readonly session: number;
  /** Whether no earlier write to the partition had a higher pair of epochs. */
  readonly isAccepted: boolean;
  /** Whether the writer's lease had ended. */
  readonly isLate: boolean;
}

export class Storage {
  readonly #writes: Write[] = [];
  readonly #highest = new Map<string, Write>();
  readonly #ended = new Set<number>();
  #offset = 0;

  constructor(readonly file: string) {
    appendFileSync(file, "");
  }

  recordEnd(session: number): void {
    appendFileSync(this.file, `end 0 ${session}\n`);
  }

  writes(): readonly Write[] {
    for (const line of readFileSync(this.file).toString("utf8", this.#offset).split("\n").slice(0, -1)) {
      this.#offset += line.length + 1;
      const [partition = "", epoch, session] = line.split(" ");
      if (partition === "end") this.#ended.add(Number(session));
      else this.#add(partition, Number(epoch), Number(session));
    }
    return this.#writes;
  }

  #add(partition: string, epoch: number, session: number): void {
    const highest = this.#highest.get(partition);
    const isAccepted = highest === undefined || (epoch - highest.epoch || session - highest.session) >= 0;
    const write = { partition, epoch, session, isAccepted, isLate: this.#ended.has(session) };
    if (isAccepted) this.#highest.set(partition, write);
    this.#writes.push(write);
  }
}
