// What a client shows of itself: values are checked when it is made, functions are asked each time.

import { expect, test } from "vitest";
import { TlsConfigInvalid } from "../../../src/embed/tls.js";
import { PlacementClient } from "../../../src/placement/client/client.js";
import { authorizationHeader, tlsForConnections } from "../../../src/placement/client/credentials.js";

test("a token is shown as it is at each call, and none while there is none", () => {
  const tokens = ["one", undefined, "two"];
  const header = authorizationHeader(() => tokens.shift());
  expect([header(), header(), header()]).toEqual(["Bearer one", undefined, "Bearer two"]);
  expect([authorizationHeader("fixed")(), authorizationHeader(undefined)()]).toEqual([
    "Bearer fixed",
    undefined,
  ]);
});

test("options for TLS that are empty still mean TLS", () => {
  expect(tlsForConnections({})?.()).toEqual({});
  expect(tlsForConnections(undefined)).toBeUndefined();
});

test("certificates that are of no use are refused when the client is made; those of a function, when it connects", () => {
  const tls = { ca: "no certificate" };
  expect(() => new PlacementClient({ endpoints: "a:1", tls })).toThrow(TlsConfigInvalid);
  expect(tlsForConnections(() => tls)).toThrow(TlsConfigInvalid);
});
