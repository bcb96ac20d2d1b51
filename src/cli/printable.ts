// Keys, values, names and messages come from clients and peers, so they must not control the terminal or forge a line. The escapes
// are those of JSON, so a line of JSON keeps its meaning.

/** Escapes all control characters but the tab. */
export function printableLine(text: string): string {
  return text.replace(/[^\P{Cc}\t]/gu, escaped);
}

/** Like `printableLine`, but keeps line breaks. */
export function printableText(text: string): string {
  return text.replace(/[^\P{Cc}\t\n]/gu, escaped);
}

function escaped(character: string): string {
  return `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`;
}
