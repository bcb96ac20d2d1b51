// A buffer into which the records of a batch are encoded.

export interface RecordMemory {
  /** When given this as a value, lmdb stores only `[start, end)`. That is cheaper than creating a view for each record. */
  readonly bytes: Buffer & { start: number; end: number };
  readonly view: DataView;
}

export function newRecordMemory(size: number): RecordMemory {
  const bytes = Buffer.allocUnsafeSlow(size);
  return { bytes: Object.assign(bytes, { start: 0, end: size }), view: new DataView(bytes.buffer) };
}
