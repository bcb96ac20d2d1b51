// Advice to give up a data folder is only safe while a majority of other voters has the data. A node that cannot read its folder
// does not know its members, so these options come first, and the operator decides whether they apply.

import { option, type RemedyOption, run } from "./steps.js";

export const FROM_BACKUP =
  "restore a backup into a new folder, which loses the writes made since (docs/operate/backups.md)";

/** With an empty folder, a sole voter would form a new cluster, and serve no data under the same cluster id. */
export const IF_SOLE_VOTER: RemedyOption = option`if the node is the only voter of a group, as it may be after a recovery, keep its data folder, and ${FROM_BACKUP}`;

export const IF_NO_MAJORITY: RemedyOption = option`if the other voters that run are no majority, as in a cluster of two, keep the data folder, stop the node, and follow the advice of ${run("doctor")}`;

/** Takes the place of a recovery if no member with data responds. */
export const WITHOUT_SURVIVORS: RemedyOption = option`only if no member's data folder is left, ${FROM_BACKUP}`;
