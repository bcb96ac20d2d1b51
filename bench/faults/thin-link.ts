// A follower returns behind a thin link, and catches up from the leader's log while the client reads often.

import { z } from "zod";
import { type Figures, nowSeconds } from "./figures.js";
import { boot, powerOff, type RoutedScene } from "./routed.js";
import { queryOn } from "./run.js";
import { waitFor } from "./waiting.js";

const MBIT_PER_SECOND = 5;
const QUEUE_MS = 200;
/** An entry holds its text twice, as the input and as the row. So these make 6 MB of log, which is ten seconds of the link. */
const MISSED_WRITES = 60;
const VALUE_LENGTH = 50_000;
/** Each read causes a round of heartbeats, whose responses must not make the leader send entries again. */
const READS_PER_SECOND = 50;

const ROW = z.object({ modRevision: z.number() });

export async function catchUpOverThinLink({
  network,
  load,
  followers: [behind, current],
}: RoutedScene): Promise<Figures> {
  await powerOff(network, behind);
  const bytesBefore = await network.bytesTo(current.id);
  const lastKey = await load.fill(MISSED_WRITES, VALUE_LENGTH);

  load.addReads(READS_PER_SECOND);
  await network.plugIn(behind.id);
  await network.throttle(behind.id, MBIT_PER_SECOND, QUEUE_MS);
  await boot(behind);
  const began = nowSeconds();
  await waitFor("the follower to catch up", async () => {
    const row = await queryOn(behind, "read", lastKey, { consistency: "serializable" });
    return ROW.parse(row).modRevision > 0;
  });
  const seconds = nowSeconds() - began;
  // The other follower has received the same entries and heartbeats, each once.
  const missing = (await network.bytesTo(current.id)) - bytesBefore;
  return { "catch-up": seconds, "sent-per-missing": (await network.bytesTo(behind.id)) / missing };
}
