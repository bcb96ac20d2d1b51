import { expect, test } from "vitest";
import type { Command } from "../../../src/raft/runtime/ports/state-machine.js";
import { addressesFor, startHost } from "../../support/nodes.js";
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
  await page.getByText("0 groups have a leader, and none is unhealthy").waitFor();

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
