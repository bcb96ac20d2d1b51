import { expect, onTestFinished, test } from "vitest";
import { clientOf } from "../../support/client.js";
import { hasBrowser, useBrowser } from "./support/browser.js";
import { startConsoles } from "./support/console-cluster.js";

const open = useBrowser();

/** A single word that is wider than a phone's screen. */
const LOCK = `jobs/${"nightly".repeat(9)}`;

test.runIf(hasBrowser)("a lock passes to the next waiter when the holder's lease is revoked", async () => {
  const { cluster, url } = await startConsoles(onTestFinished, { nodes: 1 });
  const client = clientOf(cluster.endpoints);
  const first = await client.lock(LOCK);
  const second = client.lock(LOCK);
  const page = await open(url(1n, "leases"));
  const lock = page.getByRole("row", { name: `${LOCK} lease` });
  const hex = first.lease.id.toString(16);
  await lock.getByRole("link", { name: `lease ${hex}` }).waitFor();
  await lock.getByText("1", { exact: true }).waitFor();
  await page
    .getByRole("row", { name: new RegExp(`^${hex} `) })
    .getByRole("button", { name: "Revoke" })
    .click();
  await page.getByText("Its key is deleted immediately.").waitFor();
  // A failed refresh of the tables must not cancel the revocation.
  await page.route("**/*KvService/Leases", (route) => route.abort());
  await page.route("**/*KvService/RevokeLease", async (route) => {
    await page.getByText("The node does not respond.").waitFor();
    await page.unroute("**/*KvService/Leases");
    await route.continue();
  });
  await page.getByRole("dialog").getByRole("button", { name: "Revoke" }).click();
  const { lease } = await second;
  await lock.getByRole("link", { name: `lease ${lease.id.toString(16)}` }).waitFor();
  await lock.getByText("none").waitFor();
  expect(first.signal.aborted || lease.id !== first.lease.id).toBe(true);
  await page.setViewportSize({ width: 390, height: 844 });
  await expect.poll(() => page.evaluate("document.documentElement.scrollWidth")).toBe(390);
});
