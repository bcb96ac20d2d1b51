// The placement center in memory: its clients share a store, and nothing else.

import { expect, onTestFinished, test } from "vitest";
import { MemoryPlacementCenter } from "../../src/testing.js";

test("a client that is closed takes nothing from the others; the center ends them all", async () => {
  const center = new MemoryPlacementCenter();
  onTestFinished(() => center.close());
  const [one, two] = [center.client(), center.client()];
  await one.set("a", "1");
  await one.close();
  await expect(one.get("a")).rejects.toMatchObject({ outcome: "notApplied" });
  await expect(one.set("a", "2")).rejects.toMatchObject({ reason: "aborted", outcome: "notApplied" });
  await expect(one.downloadSnapshot("node:1").next()).rejects.toMatchObject({ reason: "aborted" });
  expect((await two.get("a"))?.text).toBe("1");
  expect((await center.client().get("a"))?.text).toBe("1");
  await center.close();
  await expect(two.get("a")).rejects.toMatchObject({ outcome: "notApplied" });
});
