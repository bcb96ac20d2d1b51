// Tests which browser requests are rejected as cross-site writes, based on the Sec-Fetch-Site and Origin headers.

import { METHODS } from "node:http";
import { expect, test } from "vitest";
import { isCrossSiteWrite } from "../../../src/rpc/adapters/http1-adapter.js";

const HOST = "node.example:8080";
const READS = ["GET", "HEAD", "OPTIONS"];

test.each([
  ["a client that is not a browser", {}, false],
  ["an address typed by the user", { "sec-fetch-site": "none" }, false],
  ["the node's own page", { "sec-fetch-site": "same-origin" }, false],
  ["the node's own page behind a proxy", { "sec-fetch-site": "same-origin", origin: "https://proxy" }, false],
  ["a page on another port or subdomain", { "sec-fetch-site": "same-site" }, true],
  ["a page on another site", { "sec-fetch-site": "cross-site" }, true],
  ["another site with the node's origin", { "sec-fetch-site": "cross-site", origin: `http://${HOST}` }, true],
  ["an unknown Sec-Fetch-Site value", { "sec-fetch-site": "same-planet" }, true],
  ["the node's origin", { origin: `http://${HOST}` }, false],
  ["the node's origin over TLS", { origin: `https://${HOST}` }, false],
  ["an origin with another port", { origin: "http://node.example:8081" }, true],
  ["an origin without the node's port", { origin: "http://node.example" }, true],
  ["an origin on a subdomain", { origin: `http://www.${HOST}` }, true],
  ["a null origin", { origin: "null" }, true],
  ["an empty origin", { origin: "" }, true],
])("classifies a request from %s", (_, given, isCrossSite) => {
  const refused = (shown = {}) =>
    METHODS.filter((method) => isCrossSiteWrite({ method, headers: { host: HOST, ...given, ...shown } }));
  expect(refused()).toEqual(isCrossSite ? METHODS.filter((method) => !READS.includes(method)) : []);
  // Another site cannot know a token.
  expect([refused({ authorization: "Bearer x" }), refused({ token: "x" })]).toEqual([[], []]);
});
