import type { PlacementClient } from "../../src/store/client/client.js";

/** Resolves with the `performance.now()` at which a watch reports the deletion of the key. */
export async function deletedMs(client: PlacementClient, key: string): Promise<number> {
  for await (const { changes } of client.watch({ key }, { fromRevision: 1n })) {
    if (changes.some(({ kind }) => kind === "delete")) return performance.now();
  }
  throw new Error("the watch ended");
}
