/** Returns a copy without the undefined fields, which would override defaults when spread over them. */
export function defined<T extends object>(fields: T): T {
  const copy = { ...fields };
  for (const [name, value] of Object.entries(copy)) {
    if (value === undefined) Reflect.deleteProperty(copy, name);
  }
  return copy;
}
