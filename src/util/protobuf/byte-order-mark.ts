// Older versions of protobuf-es drop U+FEFF from the start of a string, so nodes with different versions would read different
// keys from the same log entry.

import { configureTextEncoding, getTextEncoding } from "@bufbuild/protobuf/wire";

const BYTE_ORDER_MARK = Uint8Array.of(0xef, 0xbb, 0xbf);

export function dropsByteOrderMarks(encoding: { decodeUtf8(bytes: Uint8Array): string }): boolean {
  return encoding.decodeUtf8(BYTE_ORDER_MARK) === "";
}

/** Corrects the installed version if it has that fault. */
export function keepByteOrderMarks(): void {
  const encoding = getTextEncoding();
  if (!dropsByteOrderMarks(encoding)) return;
  const lenient = new TextDecoder("utf-8", { ignoreBOM: true });
  const strict = new TextDecoder("utf-8", { ignoreBOM: true, fatal: true });
  configureTextEncoding({
    ...encoding,
    decodeUtf8: (bytes: Uint8Array, isStrict?: boolean) =>
      (isStrict === true ? strict : lenient).decode(bytes),
  });
}
