// Keys, values, names and messages come from clients and peers, so they must not control the terminal or forge a line. The escapes
// are those of JSON, so a line of JSON keeps its meaning.

/** The embeddings, overrides and isolates of Unicode, which reorder the text after them. */
const REORDERING = /[\u202a-\u202e\u2066-\u2069]/g;

/** Escapes all control characters but the tab, and those that reorder text. */
export function printableLine(text: string): string {
  return text.replace(/[^\P{Cc}\t]/gu, escaped).replace(REORDERING, escaped);
}

/** Like `printableLine`, but keeps line breaks. */
export function printableText(text: string): string {
  return text.replace(/[^\P{Cc}\t\n]/gu, escaped).replace(REORDERING, escaped);
}

function escaped(character: string): string {
  return `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`;
}
