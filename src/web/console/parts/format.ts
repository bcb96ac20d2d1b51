// Formats numbers, sizes and durations for display.

import type { Member } from "../../../gen/raftnode/metrics_pb.js";
import { withAddresses } from "../../../protocol/node-addresses.js";

const WHOLE = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const SHORT = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });
const UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];

export function count(value: number | bigint): string {
  return WHOLE.format(value);
}

/** Formats a number below 1,000 with three significant digits, and a larger one as an integer. */
export function rough(value: number): string {
  return value >= 1_000 ? WHOLE.format(value) : SHORT.format(value);
}

export function bytes(value: number | bigint): string {
  const size = Number(value);
  if (size < 1024) return `${size} B`;
  const power = Math.min(Math.floor(Math.log2(size) / 10), UNITS.length - 1);
  return `${SHORT.format(size / 1024 ** power)} ${UNITS[power]}`;
}

const SPANS = [
  { unit: "day", ms: 86_400_000 },
  { unit: "h", ms: 3_600_000 },
  { unit: "min", ms: 60_000 },
  { unit: "s", ms: 1_000 },
] as const;

/** Formats a duration with its two largest units, such as `3 days` or `1 h 58 min`. */
export function duration(ms: number): string {
  const largest = SPANS.findIndex((span) => ms >= span.ms);
  if (largest < 0) return "0 s";
  const parts: string[] = [];
  let rest = ms;
  for (const { unit, ms: length } of SPANS.slice(largest, largest + 2)) {
    const whole = Math.floor(rest / length);
    if (whole > 0) parts.push(`${whole} ${unit === "day" && whole !== 1 ? "days" : unit}`);
    rest %= length;
  }
  return parts.join(" ");
}

/** Adds the addresses of those members that the text mentions by a random id. */
export function withMembers(text: string, members: readonly Member[]): string {
  return withAddresses(text, new Map(members.map(({ id, address }) => [id, address])));
}
