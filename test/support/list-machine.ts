// A state machine that lists its commands, and knows nothing of idempotency keys.

import { text } from "node:stream/consumers";
import type {
  Command,
  StateMachine,
  StateMachineSnapshot,
} from "../../src/raft/runtime/ports/state-machine.js";

/** Where the list survives a crash. */
export type ListStorage = Pick<Map<string, Uint8Array>, "get"> & {
  set(name: string, bytes: Uint8Array): unknown;
};

const BODY_START = "list:";

/** The result of a command is its text and its position in the list. Without a storage, the state is in memory. */
export class ListMachine implements StateMachine {
  appliedIndex = 0n;
  list: string[] = [];
  readonly inMemory: boolean;

  constructor(private readonly storage?: ListStorage) {
    this.inMemory = storage === undefined;
    const stored = storage?.get("list");
    if (stored === undefined) return;
    const [index = "0", ...list] = Buffer.from(stored).toString().split(",");
    this.appliedIndex = BigInt(index);
    this.list = list;
  }

  get durableIndex(): bigint {
    return this.inMemory ? 0n : this.appliedIndex;
  }

  apply(commands: readonly Command[], appliedIndex: bigint): Uint8Array[] {
    const texts = commands.map(({ data }) => Buffer.from(data).toString());
    const results = texts.map((each) => Buffer.from(`${each} is number ${this.list.push(each)}`));
    this.#store(appliedIndex);
    return results;
  }

  async snapshot(): Promise<StateMachineSnapshot> {
    const body = Buffer.from([BODY_START, ...this.list].join());
    return { appliedIndex: this.appliedIndex, write: (sink) => sink(body), release() {}, awaitsChunks: true };
  }

  async restore(appliedIndex: bigint, body: AsyncIterable<Uint8Array>): Promise<void> {
    const [start, ...list] = (await text(body)).split(",");
    if (start !== BODY_START) throw new Error("restore got bytes that snapshot did not write");
    this.list = list;
    this.#store(appliedIndex);
  }

  async close(): Promise<void> {}

  #store(index: bigint): void {
    this.appliedIndex = index;
    this.storage?.set("list", Buffer.from([index, ...this.list].join()));
  }
}
