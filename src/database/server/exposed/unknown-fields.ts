// Refuses a remote call with a field that the schema of this release would drop. The field may be one that limits the call, and the
// caller has no schema to compare.

import { RaftNodeError } from "../../../raft/runtime/errors.js";
import { abridged } from "../../../util/shown.js";
import { undeclaredInMessage } from "../../engine/requests/request-input.js";
import type { Exposure, QuerySchema } from "./exposure.js";

const MAX_FIELD_LENGTH = 200;

/**
 * Returns the error for such a call, with an issue like those of a schema.
 * @param subject names the call, as in "command book"
 */
export function unknownFieldError(
  { dropsUnknownFields }: Exposure,
  subject: string,
  rules: QuerySchema | undefined,
  input: unknown,
): RaftNodeError | undefined {
  if (dropsUnknownFields || rules === undefined) return undefined;
  const { schema, message } = rules;
  const fields = message === undefined ? schema.droppedFrom?.(input) : undeclaredInMessage(message, input);
  const [field] = fields ?? [];
  if (field === undefined) return undefined;
  const problem = `this release has no field "${abridged(field, MAX_FIELD_LENGTH)}"`;
  return new RaftNodeError(
    "invalidArgument",
    `invalid input for ${subject}: ${problem}: leave it out, deploy the servers first, or set expose.dropsUnknownFields`,
    { cause: [{ message: problem, path: [] }] },
  );
}
