import { expect, test } from "vitest";
import { z } from "zod";
import { defineDatabase, defineMachine, embedRaftNode, startRaftHost, table } from "../../../src/index.js";
import { jobNodeOptions } from "../../server/jobs.js";
import { hasBrowser, useBrowser } from "./support/browser.js";

const open = useBrowser();
const MARKUP = "<img src=a/b onerror=alert(1)>";

test.runIf(hasBrowser)(
  "an embedded node shows its version, pages through a table and saves a backup",
  async () => {
    await using node = await embedRaftNode(await jobNodeOptions());
    await Promise.all(
      Array.from({ length: 105 }, (_, at) => node.commands.add({ id: BigInt(at), title: MARKUP })),
    );
    const page = await open(`http://127.0.0.1:${node.httpAddress?.port}/`);
    await page.getByText("machine 2, enabled 2").waitFor();
    expect(await page.locator("nav a").allTextContents()).toEqual(["Cluster", "State", "Operate"]);
    await page.getByRole("link", { name: "State" }).click();
    await page.getByRole("table").getByRole("link", { name: "jobs" }).click();
    await page.getByText('["mail",99n]').waitFor();
    await page.getByRole("button", { name: "Next" }).click();
    await page.getByRole("row", { name: '["mail",104n]' }).getByText(MARKUP).waitFor();
    await page.getByRole("searchbox").fill('["mail",98n]');
    await page.keyboard.press("Enter");
    await page.getByText('["mail",98n]').waitFor();

    await page.getByRole("link", { name: "Operate" }).click();
    await page.getByRole("button", { name: "Download" }).click();
    const download = page.waitForEvent("download");
    await page.getByRole("dialog").getByRole("button", { name: "Download" }).click();
    expect((await download).suggestedFilename()).toMatch(/^jobs-\d+\.backup$/);
  },
);

test.runIf(hasBrowser)("the page of a group links to each value of its state in memory", async () => {
  const { members, ...options } = await jobNodeOptions();
  const machine = defineMachine({ initial: { owners: new Map([[MARKUP, 7n]]) }, commands: {} });
  await using host = await startRaftHost({ ...options, machine, console: "read-only" });
  await host.createGroup({ id: 5, members });
  const page = await open(`http://127.0.0.1:${host.httpAddress?.port}/#/groups/5`, { phone: true });
  await page.getByText("machine 1, enabled 1").waitFor();
  await page.getByRole("link", { name: "owners" }).click();
  await page.getByRole("link", { name: MARKUP }).click();
  await page.reload();
  expect(await page.locator("pre").textContent()).toBe("7n");
});

test.runIf(hasBrowser)("the search finds keys of each type, and a row leads back to its page", async () => {
  const machine = defineDatabase({
    tables: {
      digits: table<string, number>(),
      bigints: table<bigint, number>(),
      tuples: table<[string, number], number>(),
      orders: table<[string, bigint], number>(),
    },
    commands: {
      fill: {
        input: z.number(),
        apply: ({ digits, bigints, tuples, orders }, rows) => {
          for (let at = 0; at < rows; at += 1) {
            digits.put(`${11_500 + at}`, at);
            bigints.put(BigInt(at), at);
            tuples.put([`topic-${at % 5}`, at], at);
            orders.put(["ada", 1234567890123456700n + BigInt(at)], at);
          }
        },
      },
    },
  });
  await using node = await embedRaftNode({ ...(await jobNodeOptions()), machine });
  await node.commands.fill(300);
  const page = await open(`http://127.0.0.1:${node.httpAddress?.port}/`);
  await page.getByText("database", { exact: true }).waitFor();
  const link = (name: string) => page.getByRole("link", { name, exact: true });
  const firstKey = (key: string) =>
    page.locator("tbody tr").first().getByText(key, { exact: true }).waitFor();
  const search = async (text: string) => {
    await page.getByRole("searchbox").fill(text);
    await page.keyboard.press("Enter");
  };
  for (const [name, typed, key] of [
    ["digits", "11659", '"11659"'],
    ["tuples", "topic-3", '["topic-3",3]'],
    ["tuples", "['topic-3',13]", '["topic-3",13]'],
    ["tuples", " topic-3,13 ", '["topic-3",13]'],
    ["orders", '["ada",1234567890123456789]', '["ada",1234567890123456789n]'],
    ["bigints", "237", "237n"],
  ] as const) {
    await link("State").first().click();
    await link(name).click();
    await search(typed);
    await firstKey(key);
    expect(await page.getByText("no such key").count()).toBe(0);
  }
  await search("x".repeat(2_000));
  await page.locator(".notice.bad").waitFor();
  await search("300");
  await page.getByText("Type a key as the table shows it").waitFor();
  await page.getByRole("searchbox").fill("");
  await firstKey("0n");
  await search("-1");
  await page.getByText("There is no such key.").waitFor();

  await search("7");
  await firstKey("7n");
  await page.getByRole("button", { name: "Previous" }).click();
  await firstKey("0n");
  expect(await page.getByRole("searchbox").inputValue()).toBe("-1");

  await page.getByRole("button", { name: "Next" }).click();
  await firstKey("100n");
  expect(await page.getByRole("searchbox").inputValue()).toBe("");
  expect((await link("100n").boundingBox())?.y).toBeGreaterThan(0);
  for (const goBack of [() => page.goBack(), () => link("bigints").click()]) {
    await link("150n").click();
    await page.locator("pre").getByText("150").waitFor();
    await goBack();
    await firstKey("100n");
  }
});
