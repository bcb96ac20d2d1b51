// Encodes a handler's rejection for the outcome of its command.

import { locate } from "../../protocol/values/value-path.js";
import type { Rejection } from "../errors.js";

/** @throws what `encode` throws, with a path that names the argument of `reject`, as in `details.cause` */
export function encodeRejection(
  { code, message, details }: Rejection,
  encode: (parts: unknown) => string,
): string {
  try {
    return encode([code, message, details]);
  } catch (error) {
    throw locate(error, [{ value: { code, message, details } }]);
  }
}
