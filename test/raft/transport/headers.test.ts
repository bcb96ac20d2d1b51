// Nodes of every version must write and read the identity headers alike.

import { expect, test } from "vitest";
import {
  GROUP_HEADER,
  IDENTITY_HEADER,
  identityHeaders,
  parseGroupId,
  parseNodeId,
} from "../../../src/raft/transport/headers.js";
import { isAddress } from "../../../src/rpc/dialing/address.js";

test("a node identifies itself with the headers that other versions read", () => {
  const identity = {
    id: 12n,
    clusterId: "漢",
    incarnation: "third incarnation",
    advertisedAddress: "twelve:1",
  };
  expect(identityHeaders(identity)).toEqual({
    "raft-cluster-id": "%E6%BC%A2",
    "raft-from": "12",
    "raft-incarnation": "third incarnation",
    "raft-address": "twelve:1",
  });
  expect([IDENTITY_HEADER, GROUP_HEADER]).toEqual(["raft-stores", "raft-group"]);
});

test("accepts only well-formed IDs and addresses", () => {
  const largest = (2n ** 64n - 1n).toString();
  expect(["1", largest].map(parseNodeId)).toEqual([1n, 2n ** 64n - 1n]);
  const noIds = [
    "",
    "01",
    "-1",
    "+1",
    " 1",
    "1 ",
    "1.0",
    "0x1",
    "1e3",
    (2n ** 64n).toString(),
    `${largest}0`,
  ];
  for (const text of noIds)
    expect([text, parseNodeId(text), parseGroupId(text)]).toEqual([text, undefined, undefined]);
  expect([parseNodeId("0"), parseGroupId("0"), parseGroupId("7")]).toEqual([undefined, 0n, 7n]);
  for (const text of [
    "h:1",
    "a-b.example:65535",
    "shop_raft_1:7001",
    "127.0.0.1:80",
    "[::1]:80",
    "[FE80::a]:80",
    "[::ffff:10.0.0.1]:80",
    "Node-A:1",
    "node-0.shop.test.:1",
  ])
    expect([text, isAddress(text)]).toEqual([text, true]);
  const noAddresses = [
    "",
    "h",
    "h:",
    ":1",
    "h:0",
    "h:65536",
    "h:1/x",
    "a/b:1",
    "a b:1",
    "[h]:1",
    "[]:1",
    "u@h:1",
    "-h:1",
    "h-:1",
    "h..:1",
    "[fe80::1%1]:1",
    "::1:80",
    "h:1\n",
    "http://h:1",
  ];
  for (const text of noAddresses) expect([text, isAddress(text)]).toEqual([text, false]);
});
