// A template tag for command lines and other lists of words.

/** Splits the text at white space. An inserted value is never split, so a path with spaces stays one word. */
export function words(
  texts: TemplateStringsArray,
  ...values: readonly (string | number | bigint)[]
): string[] {
  const pending = [...values];
  const found = texts.join("\0").match(/\S+/g) ?? [];
  return found.map((word) => word.replaceAll("\0", () => String(pending.shift())));
}
