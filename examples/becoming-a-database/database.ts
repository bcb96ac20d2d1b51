// The two releases with which the service becomes a database.

import { defineDatabase } from "raft-node";
import { commands, tables } from "./handlers.ts";
import { machine as previous } from "./release-2.ts";

/** Deploy this one node by node. It copies no rows. */
export const moving = defineDatabase({ tables, commands, previous });

/** Deploy this one when `doctor` says that no member needs the earlier definitions, and delete those. */
export const moved = defineDatabase({ tables, commands });
