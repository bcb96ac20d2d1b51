// Parses the addresses that users give to a client.

import {
  formatAddress,
  type HostAndPort,
  readAddress,
  requireDialable,
  trimAddresses,
} from "../rpc/dialing/address.js";
import { shown } from "../util/shown.js";

/** Thrown for an invalid placement center or client configuration. The message names the wrong value and what is allowed. */
export class PlacementConfigInvalid extends Error {
  override readonly name = "PlacementConfigInvalid";
}

/**
 * Parses a `host:port` address. Port 0 means any free port.
 * @param name the name of the setting, for the error message.
 * @throws PlacementConfigInvalid
 */
export function parseAddress(text: string, name = "address"): HostAndPort {
  return readAddress(text, name, invalidConfig);
}

/**
 * Parses a client's initial endpoints: one `host:port`, a comma-separated string, or an array.
 * @throws PlacementConfigInvalid
 */
export function parseEndpoints(given: unknown): readonly string[] {
  const endpoints = typeof given === "string" ? given.split(",") : given;
  if (!Array.isArray(endpoints) || endpoints.length === 0) {
    throw invalidConfig("endpoints is empty: name at least one node, as in 127.0.0.1:7001");
  }
  const texts = endpoints.map((endpoint: unknown) =>
    typeof endpoint === "string" ? endpoint : formatAddress(readAddress(endpoint, "endpoint", invalidConfig)),
  );
  const trimmed = trimAddresses(texts);
  for (const endpoint of trimmed) {
    refuseUrl(endpoint);
    requireDialable(endpoint, "endpoint", invalidConfig);
  }
  return trimmed;
}

/** A server that renders a web page runs the page's code with the client for Node.js. */
function refuseUrl(endpoint: string): void {
  if (!/^https?:\/\//i.test(endpoint)) return;
  throw invalidConfig(
    `endpoint ${shown(endpoint)} is a URL, but a client in Node.js needs the host:port that the node advertises, ` +
      "as in 127.0.0.1:7001. URLs are for web pages: if a server renders yours, create the client in an effect, " +
      "which runs only in the browser",
  );
}

export function invalidConfig(message: string): PlacementConfigInvalid {
  return new PlacementConfigInvalid(message);
}
