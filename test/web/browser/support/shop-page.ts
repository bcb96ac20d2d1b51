// The script of a page that calls a database, bundled as its author would.

import { connectDatabase } from "raft-node/client";
import type { shop } from "../../../database/client/shop.js";

function connectTo(endpoints: string[], deadlineMs = 60_000) {
  const db = connectDatabase<typeof shop>({ endpoints, clusterId: "shop", deadlineMs });
  return { db, feed: db.changes() };
}

export type ShopPage = ReturnType<typeof connectTo>;

Object.assign(globalThis, { connectTo, connectDatabase });
