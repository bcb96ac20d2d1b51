// Recognizes the metadata that file managers and archivers leave in folders. On macOS, `tar` and `zip` add a `._NAME` for each file,
// which has the extension of that file.

const METADATA =
  /^(\._.+|\.DS_Store|\.localized|__MACOSX|Thumbs\.db|desktop\.ini|\.directory|.+:Zone\.Identifier)$/i;

export function isDesktopFile(name: string): boolean {
  return METADATA.test(name);
}
