// Deletes a range in parts. What is deleted stays so, whatever happens to the rest.

import type { PlacementClient } from "../../placement/client/client.js";
import type { DeletedRange, KeySelection } from "../../placement/client/kv.js";
import { partlyDone } from "../client-session.js";

/** The most that a deletion with a limit deletes. */
const PART_KEYS = 10_000;

/** @throws PlacementError when nothing was deleted; else CommandError, which says how much was */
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
        `${deleted} keys were deleted before: repeat this command to delete the others`,
      );
    }
  }
}
