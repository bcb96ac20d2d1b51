// Formats a value that a caller passed, for an error message.

export function shown(value: unknown): string {
  return Array.isArray(value) ? `[${value.map(shownElement).join(", ")}]` : shownElement(value);
}

/** Replaces the middle of a long text, which may quote a caller's data, by an ellipsis. */
export function abridged(text: string, maxLength: number): string {
  if (text.length <= maxLength) return text;
  const half = Math.floor((maxLength - 1) / 2);
  return `${text.slice(0, half)}…${text.slice(-half)}`.toWellFormed();
}

function shownElement(value: unknown): string {
  if (typeof value === "bigint") return `${value}n`;
  return typeof value === "string" ? JSON.stringify(value) : String(value);
}
