// Formats a value that a caller passed, for an error message.

export function shown(value: unknown): string {
  return Array.isArray(value) ? `[${value.map(shownElement).join(", ")}]` : shownElement(value);
}

function shownElement(value: unknown): string {
  if (typeof value === "bigint") return `${value}n`;
  return typeof value === "string" ? JSON.stringify(value) : String(value);
}
