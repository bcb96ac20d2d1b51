// Creates and inspects the replicas of a typed machine.

import { inspect } from "node:util";
import { detached } from "../../database/command-machines/detached.js";
import { hasFeature, versionName } from "../../database/formats.js";
import { decodeEntry, Outcome } from "../../database/ledger/entry-format.js";
import type { Machine } from "../../database/machine.js";
import { openWithProgramFile } from "../../database/open-machine.js";
import { PROGRAM_FILE, type ProgramFile } from "../../database/program/required-program.js";
import { decodeValue } from "../../database/protocol/values/plain-data.js";
import { RecordTable } from "../../database/tables/table.js";
import { CommandRejected } from "../../protocol/command-rejected.js";
import { safeLogger } from "../../raft/runtime/safe-logger.js";
import { DEFAULT_LOGGER } from "../../raft/shared/default-logger.js";
import type { Logger } from "../../util/logger.js";
import { STOPPED_CLOCK } from "../time/stopped-clock.js";
import { describeBytes, type MachineDriver } from "./machine-driver.js";
import { stateCopy, TestReplica } from "./test-replica.js";

/** @param next the release against which the test is written */
export function typedDriver(
  machine: Machine,
  logger: Logger | undefined,
  next: Machine = machine,
): MachineDriver<TestReplica> {
  return {
    open: async ({ storage }) => {
      const context = {
        machine,
        dir: undefined,
        clock: STOPPED_CLOCK,
        logger: safeLogger(logger ?? DEFAULT_LOGGER),
      };
      const stateMachine = await openWithProgramFile(context, programFileOn(storage));
      return {
        stateMachine,
        isStateComplete: true,
        state: () => plainState(detached(stateMachine.state)),
        subject: () => stateCopy(stateMachine),
        connect: (process, raft) => new TestReplica(process, raft, stateMachine, next),
      };
    },
    describeCommand: (data) => {
      const entry = decodeEntry(data);
      if (entry?.kind === "enableVersion") return `(version ${entry.version} is enabled)`;
      if (entry?.kind === "migration") return `(the migration to ${versionName(entry.version)})`;
      if (entry?.kind === "setup" && hasFeature(entry.format, "indexOptions"))
        return `(format ${entry.format} is enabled)`;
      if (entry?.kind === "setup" && hasFeature(entry.format, "database"))
        return "(the state becomes a database)";
      if (entry?.kind === "setup") return "(the initial state is recorded)";
      const command = machine.decodeCommand(data);
      if (command === undefined) return describeBytes(data);
      return `${command.name}(${command.input === undefined ? "" : show(command.input)})`;
    },
    describeResult: (result) => {
      const text = detailOf(result);
      if (result.startsWith(Outcome.applied)) return show(decodeValue(text));
      if (result === Outcome.stale) return "run again on a newer state";
      if (result.startsWith(Outcome.outdated)) return "sent again after the migration";
      return result.startsWith(Outcome.rejected) ? `rejected ${show(decodeValue(text))}` : `failed: ${text}`;
    },
    exceptionIn: (result) => (result.startsWith(Outcome.failed) ? detailOf(result) : undefined),
    isRejection: (error) => error instanceof CommandRejected,
  };
}

function programFileOn(storage: Map<string, Uint8Array>): ProgramFile {
  return {
    read: () => (storage.has(PROGRAM_FILE) ? new TextDecoder().decode(storage.get(PROGRAM_FILE)) : undefined),
    write: (text) => void storage.set(PROGRAM_FILE, Buffer.from(text)),
  };
}

/** Replaces the tables of a durable machine by their contents. */
function plainState(state: unknown): unknown {
  const fields = Object.entries(Object(state));
  const tables = fields.flatMap(([name, value]) =>
    value instanceof RecordTable ? [[name, new Map(value.range())]] : [],
  );
  return tables.length > 0 ? Object.fromEntries(tables) : state;
}

function detailOf(result: string): string {
  return Buffer.from(result.slice(1), "latin1").toString();
}

/** Shows a value on one line, without the type names of protobuf messages. */
function show(value: unknown): string {
  const text = inspect(value, { depth: 4, breakLength: Number.POSITIVE_INFINITY, compact: true });
  return text.replaceAll(/ '\$typeName': '[\w.]+',?/g, "");
}
