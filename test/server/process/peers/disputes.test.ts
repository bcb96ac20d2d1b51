// The cases of docs/internals/decisions/0016, in which node 1 sends a request to node 2.

import { expect, test } from "vitest";
import type { Report } from "../../../../src/protocol/folder-records.js";
import { disputeBetween } from "../../../../src/server/process/peers/suspension.js";

/** `5;abc;2` is membership index 5, the folders of nodes 1 to 3 with `-` for an unknown one, and term 2. */
function report(from: bigint, text: string): Report {
  const [asOf = "", folders = "", term = ""] = text.split(";");
  const known = [...folders].map((id, at) => [BigInt(at + 1), { id, term: BigInt(term) }] as const);
  return { from, asOf: BigInt(asOf), folders: new Map(known.filter(([, { id }]) => id !== "-")) };
}

test.each([
  ["the records agree", "1;abc;2", "1;abc;2", undefined],
  ["the nodes have not met", "1;a--;1", "1;-b-;1", undefined],
  ["the sender has lost its folder", "1;x--;1", "1;abc;2", "sender"],
  ["the sender is a twin with a newer membership", "9;xyz;2", "1;abc;2", "sender"],
  ["the sender has the id of a removed node", "9;xbc;2", "1;abc;2", undefined],
  ["the receiver has lost its folder", "1;abc;2", "1;-y-;1", "receiver"],
  ["two nodes have lost their folders", "1;abc;2", "1;-yz;1", "receiver"],
  ["the receiver has the id of a removed node", "1;abc;2", "9;ayc;2", undefined],
  ["a twin sends as a member that never ran", "1;xyz;2", "1;-bc;2", "cluster"],
  ["a twin has not met its own node 2", "1;x-z;2", "1;-bc;2", "cluster"],
  ["a late member has met only an emptied node", "1;a-c;2", "1;-bz;1", undefined],
])("finds the dispute if %s", (_, sender, receiver, expected) => {
  expect(disputeBetween(report(2n, receiver), report(1n, sender))).toBe(expected);
});
