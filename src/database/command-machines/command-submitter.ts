// Sends the commands of a machine that replicates them. The input is parsed on this node, by the schema of the definition whose
// handler will run it, and the entry has the newest format that all members support.

import { RaftNodeError } from "../../raft/runtime/errors.js";
import { heldBytesOf } from "../../util/bytes.js";
import type { Engine, EngineStatus } from "../engine-port.js";
import { commonCommandFormat, formatWith, hasFeature, notEnabled, versionName } from "../formats.js";
import type { Payload } from "../input/input.js";
import { Outcome } from "../ledger/entry-format.js";
import { fingerprintOfBytes, fingerprintOfParsed } from "../ledger/fingerprint.js";
import type { Machine } from "../machine.js";
import {
  type CommandCall,
  type CommandForm,
  type EncodedCommand,
  type Fingerprints,
  isUnchangedBy,
  type Preparation,
  type SentCommand,
  type Submitter,
} from "../sending/submitter.js";
import { needsSetup, setupEntry } from "../state/setup-entry.js";

export type Payloads = ReadonlyMap<Machine, Payload>;

export class CommandSubmitter implements Submitter {
  /** The format of the last setup entry that this node has written, which it may not have applied yet. */
  #writtenFormat = 0;
  /** The version that the leader has named in a response. This node may still be migrating to it. */
  #knownVersion = 0;

  constructor(
    protected readonly machine: Machine,
    protected readonly engine: Pick<Engine, "backend" | "definition"> & EngineStatus,
  ) {}

  /** Enables the newest format that all members support, and records `initial`. */
  async setUp({ survey, retry }: Preparation): Promise<boolean> {
    const formats = await survey();
    const format = Math.max(this.#format, commonCommandFormat(this.machine, formats));
    const write = (withValues: boolean): Promise<unknown> => {
      const entry = setupEntry(this.engine.backend, format, withValues);
      return retry((propose) => propose(entry));
    };
    if (format > this.#writtenFormat && needsSetup(this.engine.backend, format)) {
      try {
        await write(true);
      } catch (error) {
        if (!(error instanceof RaftNodeError && error.code === "tooLarge")) throw error;
        await write(false);
      }
      this.#writtenFormat = format;
    }
    return format >= commonCommandFormat(this.machine, []);
  }

  encode({ name, input: codec }: SentCommand, input: unknown): EncodedCommand | Promise<EncodedCommand> {
    const { machine } = this;
    const earlier = this.#definition === machine ? undefined : payloadsOf(machine.previous, name, input);
    const payload = codec.encode(input);
    if (earlier === undefined && !(payload instanceof Promise)) return this.#encoded(name, payload);
    return Promise.all([payload, earlier]).then((payloads) => this.#encoded(name, ...payloads));
  }

  #encoded(name: string, newest: Payload, earlier?: Payloads): EncodedCommand {
    let bytes = heldBytesOf(newest);
    for (const payload of earlier?.values() ?? []) bytes += heldBytesOf(payload);
    return { bytes, form: () => this.formOf(name, newest, earlier) };
  }

  /** @param earlier the payloads for the definitions before the newest, while one of them may apply */
  protected formOf(name: string, newest: Payload, earlier?: Payloads): CommandForm {
    this.#requireEnabled(name);
    const definition = this.#definition;
    const payload = definition === this.machine ? newest : earlier?.get(definition);
    if (payload === undefined) throw this.#notEnabled(name, definition.version + 1);
    const format = this.#knownVersion > 0 ? formatWith("parsedBy") : this.#format;
    return {
      payload,
      parsedBy: hasFeature(format, "parsedBy") ? definition.since : undefined,
      hasFingerprint: hasFeature(format, "inputFingerprints"),
      shorter: undefined,
    };
  }

  requireAvailable({ name }: SentCommand): void {
    this.#requireEnabled(name);
  }

  toProposal(entry: Uint8Array): Uint8Array {
    return entry;
  }

  whyDropped(name: string, outcome: string): string | undefined {
    if (outcome[0] !== Outcome.outdated) return undefined;
    this.#knownVersion = Math.max(this.#knownVersion, Number(outcome.slice(1)));
    return `the state was migrated to ${versionName(this.#knownVersion)} while command ${name} was sent`;
  }

  isRetryOf(first: Fingerprints, call: CommandCall): Promise<boolean> {
    return isRetryIn(this.machine, first, call);
  }

  hasTraceOf(key: string): boolean {
    return this.engine.backend.ledger.isDisplaced(key);
  }

  /** The format in which commands may be written. */
  get #format(): number {
    return Math.max(this.engine.backend.ledger.format, this.#writtenFormat);
  }

  /** The definition whose handlers run now, as far as this node knows. */
  get #definition(): Machine {
    return this.machine.at(Math.max(this.engine.backend.ledger.version, this.#knownVersion));
  }

  #requireEnabled(name: string): void {
    const since = this.machine.commands.get(name)?.since ?? 1;
    if (since > this.engine.backend.ledger.version) throw this.#notEnabled(name, since);
  }

  #notEnabled(name: string, version: number): RaftNodeError {
    const problem = notEnabled(`command ${name}`, version, this.engine.migrationFailure);
    return new RaftNodeError("proposalDropped", problem);
  }
}

/** Asks `newest` and its predecessors. A ledger of format 1 has only the hashes of what a schema produced. */
export async function isRetryIn(
  newest: Machine | undefined,
  { ofParsed, ofPassed }: Fingerprints,
  { command: { name }, input }: CommandCall,
): Promise<boolean> {
  for (const [definition, payload] of await payloadsOf(newest, name, input)) {
    const command = definition.commands.get(name);
    if (command === undefined) continue;
    if (fingerprintOfBytes(name, payload) === ofParsed) return true;
    if (fingerprintOfParsed(command, payload) !== ofPassed) continue;
    if (await isUnchangedBy(command, command.input.decode(Buffer.from(payload)))) return true;
  }
  return false;
}

/** Returns the payload for each of `newest` and its predecessors that has the command and accepts the input. It never rejects. */
async function payloadsOf(newest: Machine | undefined, name: string, input: unknown): Promise<Payloads> {
  const payloads = new Map<Machine, Payload>();
  const parse = async (definition: Machine): Promise<void> => {
    const command = definition.commands.get(name);
    if (command !== undefined) payloads.set(definition, await command.input.encode(input));
  };
  const parsing: Promise<void>[] = [];
  for (let definition = newest; definition !== undefined; definition = definition.previous)
    parsing.push(parse(definition));
  await Promise.allSettled(parsing);
  return payloads;
}
