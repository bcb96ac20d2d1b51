// Quotes the words of a command that the user will paste into a terminal. cmd.exe takes single quotes as part of a word.

export function shellWord(word: string): string {
  if (/^[\w@%+=:,./-]+$/.test(word)) return word;
  // The console runs this in a browser.
  if (globalThis.process?.platform !== "win32") return `'${word.replaceAll("'", "'\\''")}'`;
  // A backslash is an escape only in front of a quote.
  return `"${word.replace(/\\+(?="|$)/g, "$&$&").replaceAll('"', '\\"')}"`;
}
