import { expect, onTestFinished, test } from "vitest";
import { runInProcess } from "../../cli/recorded-output.js";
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
  const { id } = first.lease;
  await lock.getByRole("link", { name: `lease ${id}` }).waitFor();
  await lock.getByText("1", { exact: true }).waitFor();
  await page
    .getByRole("row", { name: new RegExp(`^${id} `) })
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
  await lock.getByRole("link", { name: `lease ${lease.id}` }).waitFor();
  await lock.getByText("none").waitFor();
  expect(first.signal.aborted || lease.id !== first.lease.id).toBe(true);
  await page.setViewportSize({ width: 390, height: 844 });
  await expect.poll(() => page.evaluate("document.documentElement.scrollWidth")).toBe(390);
});

test.runIf(hasBrowser)(
  "a lease, and the dialog that revokes it, follow what the command does with its id",
  async () => {
    const { cluster, url } = await startConsoles(onTestFinished, { nodes: 1 });
    const command = (...args: string[]) => runInProcess(...args, "-e", cluster.address(1n));
    for (const id of ["16", "10"]) {
      await command("lease", "grant", "--id", id, "--ttl-ms", "7200000");
      await command("put", `of-${id}`, "value", "--lease", id);
    }
    const page = await open(url(1n, "leases"));
    const row = (key: string) => page.getByRole("row", { name: key });
    const shown = await row("of-16").getByRole("rowheader").textContent();
    expect(shown).toBe("16");
    await row("of-16")
      .getByText(/^1 h 5\d min of 2 h$/)
      .waitFor();
    await row("of-16").getByRole("button", { name: "Revoke" }).click();
    const dialog = page.getByRole("dialog");
    await dialog.getByText("Its key is deleted").waitFor();
    await command("put", "later", "value", "--lease", "16");
    await dialog.getByText("Its 2 keys are deleted").waitFor();
    await command("lease", "revoke", `${shown}`);
    await dialog.getByText("This lease has already ended.").waitFor();
    await dialog.getByRole("button", { name: "Cancel" }).click();
    await row("of-16").waitFor({ state: "detached" });
    await row("of-10").getByRole("link").click();
    expect(await page.getByText("Attached to lease").locator("+ dd").textContent()).toBe("10");
  },
);
