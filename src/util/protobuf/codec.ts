// Encodes and decodes protobuf with code that is compiled for each message type on first use. The results are those of
// protobuf-es, which shares its code among all types and is therefore several times slower. Unusual input is passed to it.

import {
  type BinaryWriteOptions,
  create,
  type DescMessage,
  fromBinary,
  type MessageInitShape,
  type MessageShape,
  toBinary,
} from "@bufbuild/protobuf";
import { BackwardWriter } from "./backward-writer.js";
import { codecSource, isCompilable } from "./codec-source.js";
import { delimitedBytes, NO_BYTES, SIZES, UNSUPPORTED, unsupported, WireReader } from "./wire.js";

interface Codec<D extends DescMessage = DescMessage> {
  read(reader: WireReader, end: number, depth: number): MessageShape<D>;
  /** Also checks the values, which `write` does not. */
  size(message: MessageInitShape<D>): number;
  write(message: MessageInitShape<D>, writer: BackwardWriter): void;
}

const NO_CODEC: Codec = { read: unsupported, size: unsupported, write: unsupported };
const codecs = new WeakMap<DescMessage, Codec>();

/** Like `fromBinary`, with views into `bytes`. @throws the errors of `fromBinary` */
export function decodeMessage<D extends DescMessage>(schema: D, bytes: Uint8Array): MessageShape<D> {
  return readCompiled(schema, new WireReader(bytes)) ?? fromBinary(schema, bytes);
}

/** Decodes the reader's input. Returns undefined if protobuf-es has to decode it. */
export function readCompiled<D extends DescMessage>(
  schema: D,
  reader: WireReader,
): MessageShape<D> | undefined {
  const codec = codecOf(schema);
  try {
    if (codec.read !== unsupported) return codec.read(reader, reader.input.length, 0);
  } catch (error) {
    if (error !== UNSUPPORTED) throw error;
  }
  return undefined;
}

/**
 * Like `toBinary` of `create`. A small result is a view of Node's buffer pool, so copy it to keep it for long.
 * @throws the errors of `toBinary`
 */
export function encodeMessage<D extends DescMessage>(
  schema: D,
  message: MessageInitShape<D>,
  options?: Partial<BinaryWriteOptions>,
): Uint8Array {
  const codec = codecOf(schema);
  try {
    if (codec.size !== unsupported) {
      const size = codec.size(message);
      // An empty buffer does not come from the pool, and costs more than a small one.
      if (size === 0) return NO_BYTES;
      const output = Buffer.allocUnsafe(size);
      codec.write(message, new BackwardWriter(output));
      // Do not return a Buffer, whose `slice` is a view instead of a copy.
      return new Uint8Array(output.buffer, output.byteOffset, output.length);
    }
  } catch (error) {
    if (error !== UNSUPPORTED) throw error;
  }
  return toBinary(schema, create(schema, message), options);
}

/**
 * Writes the known fields of a message in one pass, without measuring or checking them. The values must be valid, and the writer
 * must have room for them.
 */
export function writeMessage<D extends DescMessage>(
  schema: D,
  message: MessageShape<D> & MessageInitShape<D>,
  writer: BackwardWriter,
): void {
  const codec = codecOf(schema);
  const end = writer.position;
  try {
    if (codec.write !== unsupported) {
      codec.write(message, writer);
      return;
    }
  } catch (error) {
    if (error !== UNSUPPORTED) throw error;
    writer.position = end;
  }
  writer.raw(toBinary(schema, message, { writeUnknownFields: false }));
}

function codecOf<D extends DescMessage>(schema: D): Codec<D> {
  let codec = codecs.get(schema);
  if (codec === undefined) {
    // Registered before it is compiled, because a message may contain itself.
    codec = { ...NO_CODEC };
    codecs.set(schema, codec);
    if (isCompilable(schema)) Object.assign(codec, compile(schema));
  }
  return codec as Codec<D>;
}

function compile(schema: DescMessage): Codec {
  const children = Object.fromEntries(
    schema.fields.map(({ number, message }) => [number, message && codecOf(message)]),
  );
  const scope = { children, unsupported, delimitedBytes, sizes: SIZES, noBytes: new Uint8Array(0) };
  try {
    return new Function(...Object.keys(scope), codecSource(schema))(...Object.values(scope));
  } catch (error) {
    // The process runs with --disallow-code-generation-from-strings.
    if (error instanceof EvalError) return NO_CODEC;
    throw error;
  }
}
