// The part of an engine that runs on the node that sends a command. It decides what the entry carries, and when it may be sent.

import type { RaftNodeError } from "../../raft/runtime/errors.js";
import type { Payload } from "../input/input.js";
import { fingerprintOfInput } from "../ledger/fingerprint.js";
import type { CompiledCommand } from "../machine.js";
import type { DecodedInput } from "./decoded-input.js";

export type SentCommand = Pick<CompiledCommand, "name" | "input"> &
  Partial<Pick<CompiledCommand, "schema" | "message">>;

/** The parts of a command's entry that the engine decides. */
export interface CommandForm {
  readonly payload: Payload;
  readonly parsedBy: number | undefined;
  readonly hasFingerprint: boolean;
  /** The payload to try if the entry is too large. */
  readonly shorter: Payload | undefined;
}

/** All that a waiting command keeps of its input. */
export interface EncodedCommand {
  /** The size of its payloads. */
  readonly bytes: number;
  /** Returns the form of the next attempt. @throws RaftNodeError `proposalDropped` if it cannot be sent yet */
  form(): CommandForm;
}

/** What the application has passed to a command. */
export interface CommandCall {
  readonly command: CompiledCommand;
  readonly input: unknown;
}

/** The hashes that the ledger has of the first command with an idempotency key. */
export interface Fingerprints {
  /** The hash of the bytes that its schema has produced. */
  readonly ofParsed: string | undefined;
  readonly ofPassed: string | undefined;
}

/** One preparation of a group. Its calls share a deadline. */
export interface Preparation {
  /** Waits until a majority is reachable and this node has caught up, and otherwise fails as a write would. */
  catchUp(): Promise<void>;
  /** Compares the clocks of the members, and returns the newest format that each other member supports. */
  survey(): Promise<readonly number[]>;
  /** Retries an attempt to propose an entry. */
  retry(attempt: (propose: (entry: Uint8Array) => Promise<unknown>) => Promise<unknown>): Promise<unknown>;
}

export interface Submitter {
  /** Calls `survey`, and writes any entry that the state needs before commands. Returns false if the members still hold it back. */
  setUp(preparation: Preparation): Promise<boolean>;
  /**
   * Encodes the input before it returns, because the application may change it afterwards.
   * @param text the stored form of the input, if that is at hand
   */
  encode(command: SentCommand, input: unknown, text?: string): EncodedCommand | Promise<EncodedCommand>;
  /** @throws RaftNodeError `proposalDropped` if no preparation can make the command available */
  requireAvailable(command: SentCommand): void;
  /** Returns the object to propose for an entry, with the same bytes. It runs in the async context of the call. */
  toProposal(entry: Uint8Array, decoded: DecodedInput | undefined): Uint8Array;
  /** Returns the reason if an outcome says that the entry had no effect, so that the command has to be sent again. */
  whyDropped(name: string, outcome: string): string | undefined;
  /** Returns what the caller is told about a failure that the log has recorded. Default: the recorded text. */
  explainFailure?(name: string, problem: string): string;
  /** Returns the error for an input that the leader has refused. Default: the leader's. */
  explainInvalid?(command: SentCommand, encoded: EncodedCommand, error: RaftNodeError): RaftNodeError;
  /** Whether a call repeats a command although the hashes of their inputs differ, because a schema has changed one of them. */
  isRetryOf(first: Fingerprints, call: CommandCall): Promise<boolean>;
  /** Whether the applied state proves that an idempotency key was used, even if the ledger no longer has its outcome. */
  hasTraceOf(key: string): boolean;
}

/** One call's input may equal what the schema has made of another's. That is a coincidence if the schema would change it again. */
export async function isUnchangedBy({ name, schema }: CompiledCommand, value: unknown): Promise<boolean> {
  try {
    const parsed = schema.decode(Buffer.from(await schema.encode(value)));
    return fingerprintOfInput(name, parsed) === fingerprintOfInput(name, value);
  } catch {
    return false;
  }
}
