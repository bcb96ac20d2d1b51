// Live configuration: programs receive a new value as soon as it is set.

import type { PlacementClient } from "raft-node/client";
import { follow } from "./follow.ts";

/**
 * Yields the configuration stored under `key`, immediately and after every change.
 * @param parse validates a value. If it throws, the last valid value stays in effect.
 * @param report receives the errors that `parse` throws
 */
export async function* configuration<T>(
  client: PlacementClient,
  key: string,
  parse: (value: unknown) => T,
  report: (error: unknown) => void,
  signal?: AbortSignal,
): AsyncGenerator<T> {
  for await (const entries of follow(client, { key }, signal)) {
    const entry = entries.get(key);
    if (entry === undefined) continue;
    let value: T;
    try {
      value = entry.json(parse);
    } catch (error) {
      report(error);
      continue;
    }
    yield value;
  }
}
