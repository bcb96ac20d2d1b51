// The origin of a process's web console. Nodes report it, so that a page can continue on another node.

import { BUNDLED_VERSION } from "../package-files.js";
import { listenerAddressAt } from "./addresses.js";
import type { HostProcess } from "./host-process.js";

/** Returns undefined if there is no console for browsers that reach the process at `address`. */
export function consoleOriginAt(
  address: string,
  { options, certificates, version }: HostProcess,
): string | undefined {
  if (options.console === "off" || version === BUNDLED_VERSION) return undefined;
  const http = listenerAddressAt(address, options.http);
  return http && `${certificates?.clients === undefined ? "http" : "https"}://${http}`;
}
