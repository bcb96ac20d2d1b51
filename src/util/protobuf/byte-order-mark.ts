// Older versions of protobuf-es drop U+FEFF from the start of a string, so nodes with different versions would read different
// keys from the same log entry.

import { configureTextEncoding, getTextEncoding } from "@bufbuild/protobuf/wire";

const BYTE_ORDER_MARK = Uint8Array.of(0xef, 0xbb, 0xbf);

/** The part of a copy of protobuf-es that decodes strings. */
interface Wire {
  readonly configureTextEncoding: typeof configureTextEncoding;
  readonly getTextEncoding: typeof getTextEncoding;
}

export function dropsByteOrderMarks(wire: Wire): boolean {
  return wire.getTextEncoding().decodeUtf8(BYTE_ORDER_MARK) === "";
}

/** Corrects a copy if it has that fault. Default: the copy of this package. */
export function keepByteOrderMarks(wire: Wire = { configureTextEncoding, getTextEncoding }): void {
  if (!dropsByteOrderMarks(wire)) return;
  const lenient = new TextDecoder("utf-8", { ignoreBOM: true });
  const strict = new TextDecoder("utf-8", { ignoreBOM: true, fatal: true });
  wire.configureTextEncoding({
    ...wire.getTextEncoding(),
    decodeUtf8: (bytes: Uint8Array, isStrict?: boolean) =>
      (isStrict === true ? strict : lenient).decode(bytes),
  });
}
