// Checks that a value is a byte array. Strings and other arrays also have a length, and would be copied as zeros.

/** Whether `value` is a byte array, including one from another realm, such as a test sandbox. */
export function isBytes(value: unknown): value is Uint8Array {
  return ArrayBuffer.isView(value) && "BYTES_PER_ELEMENT" in value && value.BYTES_PER_ELEMENT === 1;
}

/** Returns a Buffer that shares the memory of `bytes`. */
export function asBuffer(bytes: Uint8Array): Buffer {
  return Buffer.isBuffer(bytes) ? bytes : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
}

export function sameBytes(a: Uint8Array, b: Uint8Array): boolean {
  return Buffer.compare(a, b) === 0;
}

/** The memory that a payload takes. V8 stores a whole text with two bytes for each character if one is beyond Latin-1. */
export function heldBytesOf(payload: string | Uint8Array): number {
  return typeof payload === "string" && /[\u0100-\uffff]/.test(payload) ? 2 * payload.length : payload.length;
}

/** Takes items until their sizes reach `bytes`, and at least one if there is any. */
export function takeBytes<T>(items: Iterable<T>, bytes: number, sizeOf: (item: T) => number): T[] {
  const taken: T[] = [];
  let left = bytes;
  for (const item of items) {
    taken.push(item);
    left -= sizeOf(item);
    if (left <= 0) break;
  }
  return taken;
}
