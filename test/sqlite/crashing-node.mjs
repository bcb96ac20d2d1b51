// A node that writes to its own cluster until it is killed: `node crashing-node.mjs ADVERTISE ADDRESSES FOLDER`. It sends the id of
// each acknowledged write. After the message "rest" it sends "rested", and after "report" its rows.

import { setTimeout as sleep } from "node:timers/promises";
import { embedRaftNode } from "../../dist/index.js";
import { openLedger } from "./ledger.mjs";

const WRITERS = 8;
const [, , advertise, addresses, dataDir] = process.argv;
process.on("disconnect", () => process.exit());

const replica = await embedRaftNode({
  clusterId: "test",
  advertise,
  addresses: addresses.split(","),
  dataDir,
  stateMachine: openLedger,
  compaction: { afterEntries: 100, keepEntries: 20 },
  logger: { debug() {}, info() {}, warn() {}, error() {} },
});
void replica.node.fatal.then((error) => process.send({ failure: String(error?.stack) }));

let isWriting = true;
let count = 0;
const writers = Array.from({ length: WRITERS }, async () => {
  while (isWriting) {
    count += 1;
    const id = `${process.pid}-${count}`;
    await replica.write(JSON.stringify({ id, bytes: 2_000 })).then(
      () => process.send({ id }),
      () => sleep(50),
    );
  }
});

function report({ db }) {
  const rows = db.prepare("SELECT id, hex(token) AS token, at FROM ledger ORDER BY rowid").all();
  return { rows, count: db.prepare("SELECT count FROM total").get().count };
}

process.on("message", async (message) => {
  isWriting = false;
  await Promise.all(writers);
  // The barrier commits whatever a write with an unknown outcome has left in the leader's log.
  if (message === "rest")
    await replica.write(replica.stateMachine.commandFormats.allow(1), { deadlineMs: 60_000 });
  process.send({
    answer: message === "rest" ? "rested" : await replica.read(report, { deadlineMs: 60_000 }),
  });
});
