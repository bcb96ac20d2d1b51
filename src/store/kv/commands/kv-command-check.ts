// Validates a command against the limits of a format, independently of the store's contents. Every node must reach the same
// result. Pure.

import type { KvCommand } from "../../../gen/records/store_pb.js";
import { assertNever } from "../../../raft/core/errors.js";
import { formatWith, hasFeature, limitsOf } from "../kv-formats.js";
import { keyRangeProblem } from "../kv-key-range.js";
import { keyLengthProblem, keyProblem, leasedValueProblem, ttlProblem } from "../kv-limits.js";
import { writeIdProblem } from "../metadata/kv-sessions.js";
import { decodeCommand } from "./kv-command.js";
import { etcdTxnProblem } from "./kv-etcd-check.js";
import { binaryKeyOf } from "./kv-key-commands.js";
import { txnProblem } from "./kv-service-txn.js";

const UNKNOWN_COMMAND = "the KvCommand holds no command that is known here";

/** Returns an error message, or undefined if the command is valid in this format. */
export function commandProblem({ command, writeId }: KvCommand, format: number): string | undefined {
  const limits = limitsOf(format);
  const problem = writeId && writeIdProblem(writeId);
  if (problem !== undefined) return problem;
  switch (command.case) {
    case "set": {
      const { key, value, leaseId } = command.value;
      const binary = binaryKeyOf(command.value, format);
      const problem =
        binary === undefined ? keyProblem(key, limits) : keyLengthProblem(binary.length, limits);
      return problem ?? leasedValueProblem(leaseId, value, limits);
    }
    case "delete":
      return keyProblem(command.value.key, limits);
    case "txn":
      return txnProblem(command.value, limits);
    case "etcdTxn":
      return etcdTxnProblem(command.value, limits);
    case "deleteRange":
      return keyRangeProblem(command.value.range, limits);
    case "grantLease":
      return ttlProblem(Number(command.value.ttlMs), limits);
    case "revokeLease":
    case "checkpointLeases":
    case "allowFormat":
    case "compact":
    case "auth":
      return undefined;
    case "member": {
      const feature = command.value.change.case === "spaceShort" ? "spaceAlarms" : "memberRecords";
      return hasFeature(format, feature) ? undefined : UNKNOWN_COMMAND;
    }
    case "markTimeMs":
      return hasFeature(format, "revisionTimes") ? undefined : UNKNOWN_COMMAND;
    case undefined:
      return UNKNOWN_COMMAND;
    default:
      return assertNever(command);
  }
}

/** Whether a command would be rejected only because format 5 is not enabled yet. */
export function exceedsEarlierLimits(data: Uint8Array): boolean {
  const command = data.length > limitsOf(1).maxKeyBytes ? decodeCommand(data) : "short";
  if (typeof command === "string") return false;
  const format = formatWith("multiVersion");
  return commandProblem(command, format - 1) !== undefined && commandProblem(command, format) === undefined;
}
