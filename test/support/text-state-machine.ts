// A minimal state machine that stands in for an embedder's.

import { BOOTSTRAP_INDEX } from "../../src/raft/runtime/membership/membership.js";
import type {
  Command,
  StateMachine,
  StateMachineSnapshot,
} from "../../src/raft/runtime/ports/state-machine.js";

/** Concatenates all commands. Nothing is persisted, so the text is rebuilt from the log after a restart. */
export class TextStateMachine implements StateMachine {
  appliedIndex = 0n;
  durableIndex = 0n;
  text = "";
  closed = false;

  apply(commands: readonly Command[], appliedIndex: bigint): ReturnType<StateMachine["apply"]> {
    this.appliedIndex = appliedIndex;
    return commands.map(({ data }) => {
      this.text += Buffer.from(data).toString();
      return Buffer.from(this.text);
    });
  }

  async snapshot(): Promise<StateMachineSnapshot> {
    const { text, appliedIndex } = this;
    return { appliedIndex, write: (sink) => sink(Buffer.from(text)), release: () => {} };
  }

  async restore(appliedIndex: bigint, body: AsyncIterable<Uint8Array>): Promise<void> {
    const chunks: Uint8Array[] = [];
    for await (const chunk of body) chunks.push(chunk);
    this.text = Buffer.concat(chunks).toString();
    this.appliedIndex = appliedIndex;
  }

  async close(): Promise<void> {
    this.closed = true;
  }
}

/** Applies nothing past the bootstrap index until `unblock` is called. */
export class BlockedTextStateMachine extends TextStateMachine {
  unblock: () => void = () => {};
  readonly #held = new Promise<void>((resolve) => {
    this.unblock = resolve;
  });

  override async apply(commands: readonly Command[], appliedIndex: bigint): Promise<readonly Uint8Array[]> {
    if (appliedIndex > BOOTSTRAP_INDEX) await this.#held;
    return super.apply(commands, appliedIndex);
  }

  /** A snapshot can leave nothing to apply. */
  override async restore(appliedIndex: bigint, body: AsyncIterable<Uint8Array>): Promise<void> {
    if (appliedIndex > BOOTSTRAP_INDEX) await this.#held;
    return super.restore(appliedIndex, body);
  }
}
