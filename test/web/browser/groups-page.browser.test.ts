import type { Page } from "playwright-core";
import { expect, test } from "vitest";
import { SILENT } from "../../../src/raft/runtime/options.js";
import type { Command } from "../../../src/raft/runtime/ports/state-machine.js";
import { addressesFor, startHost, type TestAddress } from "../../support/nodes.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { TextStateMachine } from "../../support/text-state-machine.js";
import { hasBrowser, useBrowser } from "./support/browser.js";

const open = useBrowser();

class Fragile extends TextStateMachine {
  override apply(commands: readonly Command[], appliedIndex: bigint): ReturnType<TextStateMachine["apply"]> {
    if (commands.length > 0) throw new Error("torn");
    return super.apply(commands, appliedIndex);
  }
}

test.runIf(hasBrowser)("paginates unhealthy groups and finds any group by ID", async () => {
  const members = await addressesFor(1);
  const host = await startHost(members[0], {
    clusterId: "broker",
    http: "127.0.0.1:0",
    group: (id) => ({ stateMachine: () => (id > 21n ? new TextStateMachine() : new Fragile()) }),
  });
  const page = await open(`http://127.0.0.1:${host.httpAddress?.port}/`);
  await page.getByText("0 groups have a leader.").waitFor();

  const groups = await Promise.all(
    Array.from({ length: 22 }, (_, at) => host.createGroup({ id: at + 1, members })),
  );
  const written = await Promise.allSettled(groups.map((group) => group.write("word")));
  expect(written.filter(({ status }) => status === "fulfilled")).toHaveLength(1);
  await page.getByRole("row", { name: "Group 20" }).getByText("torn").waitFor();
  // Group 21 moves to the second page once all the groups before it have failed.
  await page.getByText("Group 21").waitFor({ state: "detached" });
  await page.getByRole("button", { name: "More" }).click();
  await page.getByRole("link", { name: "Group 21" }).click();
  // The list names the node and its failure too, and the next page replaces the search box.
  await page.getByRole("heading", { name: "Group 21" }).waitFor();
  await page.getByRole("row", { name: "Node 1" }).getByText("failed").waitFor();

  await page.getByRole("searchbox").fill("22");
  await page.getByRole("button", { name: "Show" }).click();
  await page.getByRole("row", { name: "Node 1" }).getByText("leader", { exact: true }).waitFor();
  expect(await page.title()).toBe("Groups · broker");
});

/** Waits for the one check, because a busy machine can cause other warnings. */
function allVotersReady(page: Page): Promise<void> {
  return page.getByText("Every group survives the failure of a node.").waitFor({ state: "attached" });
}

/** Starts three nodes with 25 groups. Returns the console of node 1, and the means to stop and restart the others. */
async function startBroker() {
  const members = await addressesFor(3);
  const folder = temporaryFolder();
  const start = (at: TestAddress, mayOpen?: Promise<void>) =>
    startHost(at, {
      dataDir: `${folder}/${at.id}`,
      http: "127.0.0.1:0",
      logger: SILENT,
      shutdownGraceMs: 100,
      group: () => ({
        stateMachine: async () => {
          await mayOpen;
          return new TextStateMachine();
        },
      }),
    });
  const [first, second, third] = await Promise.all([start(members[0]), start(members[1]), start(members[2])]);
  const ids = Array.from({ length: 25 }, (_, at) => at + 1);
  await Promise.all(
    [first, second, third].flatMap((host) => ids.map((id) => host.createGroup({ id, members }))),
  );
  const page = await open(`http://127.0.0.1:${first.httpAddress?.port}/`);
  await allVotersReady(page);
  const restart = (mayOpen?: Promise<void>) => Promise.all(members.slice(1).map((at) => start(at, mayOpen)));
  return { page, second, third, restart };
}

test.runIf(hasBrowser)(
  "groups that are only opening are not called missing, and get no advice that gives up data",
  async () => {
    const { page, second, third, restart } = await startBroker();
    await Promise.all([second.close(), third.close()]);
    const groupPage = await open(`${page.url().split("#")[0]}#/groups/1`);
    const member = groupPage.getByRole("row", { name: "Node 2" });
    await member.getByText("no response").waitFor();
    // The list of nodes will show the node as running, while the reports of the group are still those from its absence.
    await groupPage.route("**/*HostService/Groups", () => {});
    await groupPage.waitForRequest("**/*HostService/Groups");
    await page.getByText("1 of 3 voters run, 2 are needed").waitFor();
    const mayOpen = Promise.withResolvers<void>();
    const restarted = restart(mayOpen.promise);
    try {
      await page.getByText("writes wait for voters that are still opening").waitFor();
      await page.getByText("node 3 has not opened them yet").waitFor();
      await page.getByText("node 2 has not opened them yet").waitFor();
      expect(await page.locator(".findings").textContent()).not.toMatch(/group delete|recover FOLDER/);
      await member.getByText("It has not listed its groups.").waitFor();
      await groupPage.unrouteAll({ behavior: "ignoreErrors" });
      await member.getByText("opening").waitFor();
    } finally {
      mayOpen.resolve();
      await restarted;
    }
    await allVotersReady(page);
  },
);

test.runIf(hasBrowser)(
  "a dead node gets advice and no green verdict, and an emptied page is left",
  async () => {
    const { page, second, third, restart } = await startBroker();
    // A frozen node delays the check of the groups, which the table of nodes does not wait for.
    await page.route("**/*HostService/Groups", () => {});
    await third.close();
    await page.getByRole("row", { name: "Node 3" }).getByText("no response").waitFor();
    expect(await page.locator(".findings").isVisible()).toBe(false);
    await page.unrouteAll({ behavior: "ignoreErrors" });
    await page.getByText("raft-node member remove 3").waitFor();
    expect(await page.locator(".verdict").count()).toBe(0);
    const atRisk = page.locator(".finding", { hasText: "and 22 more: 2 of 3 voters run" });
    await atRisk.getByRole("button", { name: "List 25 groups" }).click();
    await atRisk.getByRole("link", { name: "Group 25" }).click();
    await page.getByRole("heading", { name: "Group 25" }).waitFor();

    await page.getByRole("link", { name: "All groups" }).click();
    await second.close();
    await page.getByRole("button", { name: "More", exact: true }).click();
    await page.getByRole("button", { name: "Back", disabled: false }).waitFor();
    await restart();
    await page.getByRole("heading", { name: "Unhealthy groups" }).waitFor({ state: "detached" });
  },
);
