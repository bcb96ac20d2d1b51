// A fast decoder for eraftpb.Message in the form that nodes write: known fields in ascending order, and numbers below 2^53.
// protobuf-es decodes everything else and reports errors. Followers spend much of their time here.

import { NO_BYTES, newEntry, newMessage } from "../../core/messages.js";
import { type Entry, type Message, MessageType } from "../../gen/eraftpb_pb.js";
import { BYTES, PlainReader, VARINT } from "./plain-reader.js";

const ENTRIES = (7 << 3) | BYTES;

/** Returns the message with frozen entries and no reference to `bytes`, or undefined if protobuf-es has to decode it. */
export function readPlainMessage(bytes: Uint8Array): Message | undefined {
  const reader = new PlainReader(bytes);
  const message = newMessage(MessageType.MsgHup, 0n);
  for (let last = 0; reader.position < bytes.length; ) {
    const tag = reader.varint();
    // Only entries are repeated.
    if (tag < last || (tag === last && tag !== ENTRIES)) return undefined;
    last = tag;
    switch (tag) {
      case (1 << 3) | VARINT:
        message.msgType = reader.enumeration();
        break;
      case (2 << 3) | VARINT:
        message.to = reader.bigint();
        break;
      case (3 << 3) | VARINT:
        message.from = reader.bigint();
        break;
      case (4 << 3) | VARINT:
        message.term = reader.bigint();
        break;
      case (5 << 3) | VARINT:
        message.logTerm = reader.bigint();
        break;
      case (6 << 3) | VARINT:
        message.index = reader.bigint();
        break;
      case ENTRIES:
        message.entries.push(readEntry(reader));
        break;
      case (8 << 3) | VARINT:
        message.commit = reader.bigint();
        break;
      case (10 << 3) | VARINT:
        message.reject = reader.varint() !== 0;
        break;
      case (11 << 3) | VARINT:
        message.rejectHint = reader.bigint();
        break;
      case (12 << 3) | BYTES:
        message.context = reader.bytes(reader.end());
        break;
      case (13 << 3) | VARINT:
        message.requestSnapshot = reader.bigint();
        break;
      case (15 << 3) | VARINT:
        message.commitTerm = reader.bigint();
        break;
      case (16 << 3) | VARINT:
        message.priority = reader.bigint();
        break;
      case (100 << 3) | VARINT:
        message.bootstrapId = reader.bigint();
        break;
      default:
        return undefined;
    }
  }
  return reader.isPlain ? message : undefined;
}

function readEntry(reader: PlainReader): Entry {
  const end = reader.end();
  reader.keep(end);
  const entry = newEntry(0, 0n, 0n, NO_BYTES, NO_BYTES);
  reader.fields(end, (tag) => {
    switch (tag) {
      case (1 << 3) | VARINT:
        entry.entryType = reader.enumeration();
        break;
      case (2 << 3) | VARINT:
        entry.term = reader.bigint();
        break;
      case (3 << 3) | VARINT:
        entry.index = reader.bigint();
        break;
      case (4 << 3) | BYTES:
        entry.data = reader.bytes(reader.end());
        break;
      case (6 << 3) | BYTES:
        entry.context = reader.bytes(reader.end());
        break;
      default:
        reader.abandon();
    }
  });
  return Object.freeze(entry);
}
