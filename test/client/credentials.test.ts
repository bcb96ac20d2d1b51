// Credentials given as values are validated when the client is created. Functions are called on each use.

import { expect, test } from "vitest";
import { tlsForConnections } from "../../src/client/client-dialer.js";
import { authorizationHeader } from "../../src/protocol/bearer.js";
import { TlsConfigInvalid } from "../../src/rpc/dialing/tls.js";
import { PlacementClient } from "../../src/store/client/client.js";

test("the authorization header uses the current token, or is omitted without one", () => {
  const tokens = ["one", undefined, "two"];
  const header = authorizationHeader(() => tokens.shift());
  expect([header(), header(), header()]).toEqual(["Bearer one", undefined, "Bearer two"]);
  expect([authorizationHeader("fixed")(), authorizationHeader(undefined)()]).toEqual([
    "Bearer fixed",
    undefined,
  ]);
});

test("empty TLS options still enable TLS", () => {
  expect(tlsForConnections({})?.()).toEqual({});
  expect(tlsForConnections(undefined)).toBeUndefined();
});

test("invalid certificates throw in the constructor, or on connect if from a function", () => {
  const tls = { ca: "no certificate" };
  expect(() => new PlacementClient({ endpoints: "a:1", tls })).toThrow(TlsConfigInvalid);
  expect(tlsForConnections(() => tls)).toThrow(TlsConfigInvalid);
});
