// The names that JavaScript itself looks up on an object, and that can collide with those of commands and queries.

/** `await` and `JSON.stringify` call these methods on every object that has them. */
export const IMPLICIT_METHODS: ReadonlySet<string> = new Set(["then", "toJSON"]);

/** Conversions and loggers call these methods, always without arguments. */
export const CONVERSIONS: ReadonlySet<string> = new Set(["toString", "valueOf"]);

/** Whether a remote client must leave a name to JavaScript. It has no list of names, so it cannot tell what the caller means. */
export function isReservedName(name: string): boolean {
  return IMPLICIT_METHODS.has(name) || (name in Object.prototype && !CONVERSIONS.has(name));
}
