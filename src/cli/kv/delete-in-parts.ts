// Deletes a range in batches. Completed batches stay deleted if a later one fails.

import type { PlacementClient } from "../../store/client/client.js";
import type { KeySelection } from "../../store/client/key-space.js";
import type { DeletedRange } from "../../store/client/kv.js";
import { partlyDone } from "../client-session.js";

/** The maximum number of keys that a delete with a limit removes. */
const PART_KEYS = 10_000;

/**
 * @throws PlacementError if nothing was deleted
 * @throws CommandError with the number of deleted keys if a later batch fails
 */
export async function deleteInParts(
  client: Pick<PlacementClient, "deleteRange">,
  keys: KeySelection,
): Promise<DeletedRange> {
  let deleted = 0;
  for (;;) {
    try {
      const part = await client.deleteRange(keys, { limit: PART_KEYS });
      deleted += part.deleted;
      if (!part.more) return { ...part, deleted };
    } catch (error) {
      if (deleted === 0) throw error;
      throw partlyDone(
        error,
        `${deleted} keys were already deleted: repeat this command to delete the others`,
      );
    }
  }
}
