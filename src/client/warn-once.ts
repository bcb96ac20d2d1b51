// The warnings of clients, in Node.js and in a browser.

const MAX_WARNINGS = 100;
/** A program may create a client for each request. */
const warned = new Set<string>();

export function warnOnce(message: string, warn: (message: string) => void = emitWarning): void {
  if (warned.has(message) || warned.size >= MAX_WARNINGS) return;
  warned.add(message);
  warn(message);
}

export function emitWarning(message: string): void {
  const { process, console } = globalThis;
  if (typeof process?.emitWarning === "function") process.emitWarning(message, "RaftNodeWarning");
  else console.warn(message);
}
