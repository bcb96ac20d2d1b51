// Reads the addresses of the members from a data folder, for commands that work without a running node.

import type { NodeAddresses } from "../protocol/node-addresses.js";
import { LogInspector } from "../raft/storage/tools/inspect-log.js";
import type { Output } from "./output.js";

/** @throws StorageFault if the log cannot be read */
export async function addressesInFolder(folder: string, group?: bigint): Promise<NodeAddresses> {
  const inspector = await LogInspector.open(folder, { group });
  const { membership } = inspector.records;
  await inspector.close();
  return new Map(membership?.addresses.map(({ id, address }) => [id, address]));
}

/** Shows none if the log cannot be read, which the command itself reports. */
export async function showAddressesInFolder(
  folder: string,
  { json }: { readonly json?: boolean },
  output: Output,
): Promise<void> {
  if (json !== true) output.showAddresses?.(await addressesInFolder(folder).catch(() => new Map()));
}
