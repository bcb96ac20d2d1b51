// Writes entries and messages as text. The search also compares them by this text, so it leaves out only default values.

import { type Entry, EntryType, type Message, MessageType } from "../../../src/raft/core/index.js";

export function textOf(bytes: Uint8Array): string {
  return String.fromCharCode(...bytes);
}

export function describeEntry({ term, entryType, data, context }: Entry): string {
  if (context.length > 0) return `t${term} '${textOf(data)}' token=${Buffer.from(context).toString("hex")}`;
  if (entryType !== EntryType.EntryNormal) return `t${term} change(${data.join(" ")})`;
  return data.length === 0 ? `t${term}` : `t${term} '${textOf(data)}'`;
}

export function describeMessage({
  $typeName,
  msgType,
  from,
  to,
  entries,
  context,
  snapshot,
  ...rest
}: Message): string {
  const words = [`${MessageType[msgType]} ${from}>${to}`];
  for (const [name, value] of Object.entries(rest)) if (value) words.push(`${name}=${value}`);
  if (snapshot?.metadata) words.push(`snapshot=${snapshot.metadata.index}/${snapshot.metadata.term}`);
  if (context.length > 0) words.push(`context=${Buffer.from(context).toString("hex")}`);
  if (entries.length > 0) words.push(`[${entries.map(describeEntry).join(", ")}]`);
  return words.join(" ");
}
