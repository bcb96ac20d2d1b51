// Decides whether a JavaScript number holds what a number in a file means.

import { isRounded } from "../../../database/protocol/values/json-text.js";
import { excerpt } from "./bad-input.js";

const INTEGER = /^-?\d+$/;
const NUMBER = /^-?(\d+)\.?(\d*)(?:e(.+))?$/i;
/** With this many digits, a program prints a double exactly enough to read it back. */
const ROUND_TRIP_DIGITS = 17;
/** The limit of `toPrecision`. */
const MAX_PRECISION = 100;
/** sqlite3 prints a REAL with 20 digits. The last one can be wrong, and with an exponent of three digits the last four. */
const SQLITE = { digits: 20, relativeError: 5e-19, extremeExponent: 100, extremeRelativeError: 1e-16 };

/** A magnitude of `0.DIGITS` times 10 to the power of `exponent`. The digits neither begin nor end with a zero. */
interface Decimal {
  readonly digits: string;
  readonly exponent: number;
}

/** Whether the literal is a way to print a double, so that reading it loses nothing. */
export function isDouble(literal: string): boolean {
  const number = Number(literal);
  const written = decimalOf(literal);
  if (number === 0 || !Number.isFinite(number)) return written.digits === "";
  if (!isRounded(literal) && formsOf(number, literal).some((form) => isSame(decimalOf(form), written)))
    return true;
  return literal.includes(".") && isSqliteReal(number, written);
}

export function describeRounding(fraction: string): string {
  return `${excerpt(fraction)} would be stored as ${Number(fraction)}: pass --round, or write such numbers as strings to keep all digits`;
}

/**
 * JavaScript prints the fewest digits that identify a double, and C's `%.17g` prints more. A long integer is more likely an id,
 * which JavaScript would print with other digits.
 */
function formsOf(number: number, literal: string): string[] {
  const { length } = decimalOf(literal).digits;
  if (length < ROUND_TRIP_DIGITS || INTEGER.test(literal)) return [String(number)];
  return [String(number), number.toPrecision(Math.min(length, MAX_PRECISION))];
}

function isSame(one: Decimal, other: Decimal): boolean {
  return one.digits === other.digits && one.exponent === other.exponent;
}

function isSqliteReal(number: number, written: Decimal): boolean {
  if (written.digits.length > SQLITE.digits) return false;
  const exact = decimalOf(number.toPrecision(MAX_PRECISION));
  const scaled = ({ digits, exponent }: Decimal): bigint =>
    BigInt(digits.padEnd(MAX_PRECISION + 1 + exponent - exact.exponent, "0"));
  const error = Math.abs(Number(scaled(written) - scaled(exact)) / Number(scaled(exact)));
  const isExtreme = Math.abs(exact.exponent) >= SQLITE.extremeExponent;
  return error <= (isExtreme ? SQLITE.extremeRelativeError : SQLITE.relativeError);
}

function decimalOf(literal: string): Decimal {
  const [, whole = "", fraction = "", exponent = "0"] = NUMBER.exec(literal) ?? [];
  const digits = whole + fraction;
  const first = digits.search(/[1-9]/);
  if (first === -1) return { digits: "", exponent: 0 };
  let end = digits.length;
  while (digits[end - 1] === "0") end -= 1;
  return { digits: digits.slice(first, end), exponent: whole.length - first + Number(exponent) };
}
