// Books a seat in the service of seats.mjs, and then prints every further booking. It is no member, and has no data folder:
//   ADDRESSES=127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003 node seats-client.mjs 12 Ada
// If the nodes have tokens, set TOKEN to one of the role `client`.

import { connectDatabase } from "raft-node/client";

const { ADDRESSES = "127.0.0.1:7001", CLUSTER_ID = "seats", TOKEN } = process.env;
const [seat = "12", name = "Ada"] = process.argv.slice(2);

// In TypeScript, write `import type { machine }` and `connectDatabase<typeof machine>(…)`.
/** @type {import("raft-node/client").RemoteDatabase<typeof import("./seats.mjs").machine>} */
const db = connectDatabase({ endpoints: ADDRESSES.split(","), clusterId: CLUSTER_ID, token: TOKEN });

try {
  console.log("booked", await db.commands.book({ seat, name }));
} catch (error) {
  if (!db.commands.book.isRejection(error)) throw error;
  console.log(error.message);
}

// The feed is opened before the queries, so no booking falls between them.
const changes = db.changes();
let page;
do {
  page = await db.queries.holders(page?.next);
  console.log("holders", page.holders);
} while (page.next !== undefined);
for await (const { rows } of changes) {
  for (const { key, value } of rows) console.log(`seat ${key}: ${value}`);
}
