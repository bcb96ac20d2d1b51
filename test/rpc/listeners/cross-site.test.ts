// Which requests of web pages a node does nothing for: one table of all that browsers say of a page.

import { METHODS } from "node:http";
import { expect, test } from "vitest";
import { isCrossSiteWrite } from "../../../src/rpc/listeners/cross-site.js";

const HOST = "node.example:8080";
const READS = ["GET", "HEAD", "OPTIONS"];

test.each([
  ["nothing: it is no browser", {}, false],
  ["that somebody typed the address", { "sec-fetch-site": "none" }, false],
  ["a page of the node itself", { "sec-fetch-site": "same-origin" }, false],
  ["a page of the node behind a proxy", { "sec-fetch-site": "same-origin", origin: "https://proxy" }, false],
  ["a page of another port or subdomain", { "sec-fetch-site": "same-site" }, true],
  ["a page of another site", { "sec-fetch-site": "cross-site" }, true],
  ["another site, by the node's name", { "sec-fetch-site": "cross-site", origin: `http://${HOST}` }, true],
  ["a word that is not known yet", { "sec-fetch-site": "same-planet" }, true],
  ["the node's name", { origin: `http://${HOST}` }, false],
  ["the node's name over TLS", { origin: `https://${HOST}` }, false],
  ["another port of the node's name", { origin: "http://node.example:8081" }, true],
  ["the node's name without its port", { origin: "http://node.example" }, true],
  ["a subdomain of the node's name", { origin: `http://www.${HOST}` }, true],
  ["a page without a site", { origin: "null" }, true],
  ["a site that is none", { origin: "" }, true],
])("a browser that says %s", (_, said, isStrange) => {
  const refused = (shown = {}) =>
    METHODS.filter((method) => isCrossSiteWrite({ method, headers: { host: HOST, ...said, ...shown } }));
  expect(refused()).toEqual(isStrange ? METHODS.filter((method) => !READS.includes(method)) : []);
  // Another site knows no token.
  expect([refused({ authorization: "Bearer x" }), refused({ token: "x" })]).toEqual([[], []]);
});
