// Callers may pass an instance of a class as options. A spread would drop its getters and everything that it inherits.

/**
 * Returns a copy that is safe to spread. Methods stay bound to the original.
 * @param names limits what is added to the enumerable own properties, for callers that validate every property of the copy
 */
export function plainOptions<T>(options: T, names?: readonly string[]): T {
  if (typeof options !== "object" || options === null) return options;
  const copy = { ...options };
  for (const name of names ?? propertyNames(options)) {
    if (name in copy) continue;
    const value: unknown = Reflect.get(options, name);
    if (value !== undefined)
      Reflect.set(copy, name, typeof value === "function" ? value.bind(options) : value);
  }
  return copy;
}

function propertyNames(object: object | null): string[] {
  if (object === null || object === Object.prototype) return [];
  return [...Object.getOwnPropertyNames(object), ...propertyNames(Object.getPrototypeOf(object))];
}
