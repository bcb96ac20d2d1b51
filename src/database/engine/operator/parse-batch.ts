// Checks an operator's request, and converts its keys and values to their stored form.

import type { RowWrite as GivenRow, WriteRowsRequest } from "../../../gen/raftnode/tables_pb.js";
import { invalid, RaftNodeError } from "../../../raft/runtime/errors.js";
import { abridged } from "../../../util/shown.js";
import { messageOf } from "../../../util/thrown.js";
import { parseJsonText } from "../../protocol/values/json-text.js";
import { encodeValue } from "../../protocol/values/plain-data.js";
import { encodeKey } from "../../tables/table-keys.js";
import type { Batch, RowWrite } from "../requests/operator-command.js";
import { MAX_BATCH_LENGTH, MAX_BATCH_ROWS } from "./limits.js";

/** An error message is cut to this length, because it may quote a request of any size. */
const MAX_PROBLEM_LENGTH = 500;

/** @throws RaftNodeError `invalidArgument` or `tooLarge` */
export function parseBatch({ table, replace, ifAbsent, rows }: WriteRowsRequest): Batch {
  if (rows.length === 0) throw invalid("rows is empty: give at least one");
  if (ifAbsent && (replace || rows.some((row) => row.change.case === "delete" || row.ifValue !== undefined)))
    throw invalid("if_absent only creates rows: use it without replace, delete and if_value");
  const length = rows.reduce((sum, row) => sum + lengthOf(row), 0);
  if (rows.length > MAX_BATCH_ROWS || (rows.length > 1 && length > MAX_BATCH_LENGTH)) {
    throw new RaftNodeError(
      "tooLarge",
      `the batch has ${rows.length} rows and ${length} characters, but may have ${MAX_BATCH_ROWS} and ${MAX_BATCH_LENGTH}: split it`,
    );
  }
  return {
    table,
    replace,
    ifAbsent,
    rows: rows.map((row, at) => parseField(`rows[${at}]`, () => parseRow(row))),
  };
}

/** @throws RaftNodeError `invalidArgument` if `parse` throws */
export function parseField<Result>(name: string, parse: () => Result): Result {
  try {
    return parse();
  } catch (error) {
    throw invalid(`${name} is invalid: ${abridged(messageOf(error), MAX_PROBLEM_LENGTH)}`);
  }
}

function lengthOf({ key, change, ifValue = "" }: GivenRow): number {
  return key.length + ifValue.length + (change.case === "value" ? change.value.length : 0);
}

function parseRow({ key, change, ifValue }: GivenRow): RowWrite {
  if (change.case !== "value" && change.value !== true) throw new TypeError("give it a value, or set delete");
  return {
    key: encodeKey(parseJsonText(key)),
    value: change.case === "value" ? storedForm(change.value) : undefined,
    ifValue: ifValue === undefined ? undefined : storedForm(ifValue),
  };
}

function storedForm(text: string): string {
  return encodeValue(parseJsonText(text));
}
