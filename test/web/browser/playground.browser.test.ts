// Tests the playground as a node serves it, under a content security policy that forbids external resources.

import { readFile } from "node:fs/promises";
import type { Page } from "playwright-core";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { transcribe } from "../../../src/web/playground/story/transcript.js";
import { TestCluster } from "../../store/cluster.js";
import { hasBrowser, useBrowser } from "./support/browser.js";

const open = useBrowser();
const cleanups: (() => Promise<void>)[] = [];
let url = "";

beforeAll(async () => {
  const options = { overrides: { http: "127.0.0.1:0" } };
  const cluster = await TestCluster.start((run) => cleanups.push(run), 1, options);
  url = `http://127.0.0.1:${cluster.node(1n).httpAddress?.port}/playground/`;
});
afterAll(async () => {
  for (const run of cleanups.reverse()) await run();
});

function node(page: Page, id: number) {
  return page.getByRole("button", { name: new RegExp(`^Node ${id} term`) });
}

async function openFile(page: Page, story: string): Promise<void> {
  await page.getByRole("button", { name: "Stories" }).click();
  const file = { name: "lesson.txt", mimeType: "text/plain", buffer: Buffer.from(story) };
  await page.getByLabel("Open a file").setInputFiles(file);
  await page.locator("dialog").waitFor({ state: "detached" });
}

/** Fast-forwards the page's clock until `words` appear. */
async function runUntil(page: Page, words: string): Promise<void> {
  await page.clock.install();
  await page.getByRole("button", { name: "Run", exact: true }).click();
  const expected = page.getByText(words).first();
  for (let seconds = 0; seconds < 60 && !(await expected.isVisible()); seconds += 1)
    await page.clock.runFor(1_000);
  await expected.waitFor();
  await page.getByRole("button", { name: "Pause" }).click();
}

describe.runIf(hasBrowser)("the playground", () => {
  test("elects a leader, commits a write and fails over when the leader loses power", async () => {
    const page = await open(url);
    await runUntil(page, "Node 2 leads term 2");
    await page.getByLabel("Value to write").fill("hello world");
    await page.getByRole("button", { name: "Write" }).click();
    await runUntil(page, "Entry 3 is committed");
    await page.getByTitle("Entry 3 of term 2: hello world, committed applied").first().waitFor();

    await node(page, 2).click();
    await page.getByRole("button", { name: "Cut its power" }).click();
    await node(page, 2).getByText("No power").waitFor();
    await runUntil(page, "leads term 3");
    expect(await page.getByText("What Raft promises").locator("..").locator(".kept").count()).toBe(4);
  });

  test("is linked from the console", async () => {
    const page = await open(new URL("/", url).href);
    await page.getByRole("link", { name: "Playground" }).click();
    await page.getByRole("heading", { name: "Raft playground" }).waitFor();
  });

  test("drops and delivers messages by hand, and undoes a step", async () => {
    const page = await open(`${url}#story=election`);
    await page.getByLabel("One step forward").click();
    await page.getByLabel("One step forward").click();
    await page.getByRole("button", { name: "From node 1 to node 3: Would you vote for me?" }).click();
    await page.getByRole("button", { name: "Drop", exact: true }).click();
    await page.getByRole("button", { name: "From node 1 to node 2: Would you vote for me?" }).click();
    await page.getByRole("button", { name: "Deliver" }).click();
    // The message finishes its animation, no longer clickable, and the response is sent.
    await page.locator(".message[aria-hidden]").waitFor({ state: "attached" });
    await page.getByText("Node 2 would vote for node 1").waitFor();
    await page.getByRole("button", { name: /^From node 2 to node 1/ }).click();
    await page.getByLabel("One step back").click();
    await page.getByRole("button", { name: "From node 1 to node 2: Would you vote for me?" }).waitFor();
  });

  test("shares a session as a link and as a test", async () => {
    const page = await open(`${url}#story=split-network`, { acceptDownloads: true });
    await page.getByLabel("Step", { exact: true }).fill("3");
    const position = await page.getByText(/^3 \/ \d\d+$/).textContent();
    await page.getByRole("button", { name: "Share" }).click();
    const [download] = await Promise.all([
      page.waitForEvent("download"),
      page.getByRole("button", { name: "Save as a test" }).click(),
    ]);
    const story = await readFile(await download.path(), "utf8");
    expect(story).toContain("partition 1 2\n----\nok\n");
    expect(transcribe(story, "downloaded")).toBe(story);

    const link = await page.getByLabel("Link").inputValue();
    await page.goto("about:blank");
    await page.goto(link);
    await page.getByText(`${position}`, { exact: true }).waitFor();
  });

  test("writes a value as it was typed, or refuses it", async () => {
    const page = await open(`${url}#story=first-steps`);
    await page.getByLabel("Step", { exact: true }).fill("20");
    const field = page.getByLabel("Value to write");
    for (const value of ["x=1", "🚀"]) {
      await field.fill(value);
      await field.press("Enter");
      await page.getByTitle(`: ${value}`).waitFor();
    }
    await field.fill("f(x)");
    await field.press("Enter");
    await page.getByText("Error: a value cannot contain parentheses").waitFor();
    expect(await field.inputValue()).toBe("f(x)");
  });

  test("restores the previous session after opening a story or reloading", async () => {
    const page = await open(url);
    await page.getByLabel("One step forward").click();
    await page.getByRole("button", { name: "Stories" }).click();
    await page.getByRole("link", { name: "Split network" }).click();
    await page.getByRole("heading", { name: "Split network" }).waitFor();
    await page.getByRole("button", { name: "Back to your own cluster, step 3 of 3" }).click();
    await page.getByText("3 / 3").waitFor();
    await page.reload();
    await page.getByText("2 / 2").waitFor();
    await page.getByRole("button", { name: "Back to your own cluster, step 3 of 3" }).click();
    await page.getByText("3 / 3").waitFor();
  });

  test("opens a story file at its first step and reports the line of an error", async () => {
    const page = await open(url);
    await openFile(page, "# <b>Once</b> upon a time.\ncluster 1 2 3\nautomatic\nrun ticks=5\n");
    await page.getByText("1 / 7").waitFor();
    await page.getByText("<b>Once</b> upon a time.").waitFor();
    await openFile(page, "cluster 1 2 3\n\ncampain 1\n");
    await page.getByText('Error: lesson.txt:3: there is no command "campain".').waitFor();
    await page.getByText("1 / 7").waitFor();
  });

  test("ends a caption where the learner leaves the story", async () => {
    const page = await open(`${url}#story=split-network`);
    const caption = page.getByText("the write is never committed");
    await page.getByLabel("Step", { exact: true }).fill("27");
    await caption.waitFor();
    await page.getByRole("button", { name: "Heal the network" }).click();
    await caption.waitFor({ state: "detached" });
    await page.getByLabel("One step back").click();
    await caption.waitFor();
    await page.reload();
    await page.getByRole("button", { name: "Back to Split network, step 27 of 28" }).click();
    await page.getByLabel("One step forward").click();
    await page.getByText("this is your own run").waitFor();
  });

  test("plays or names a line that was added directly below the output of a saved story", async () => {
    const page = await open(url);
    const saved = transcribe("cluster 1 2 3 4 5\n----\n", "saved");
    const skipped = page.getByText("lesson.txt:4: 5 crash");
    await openFile(page, `${saved}5 crash\n`);
    await skipped.waitFor();
    await openFile(page, `${saved}crash 5\n`);
    await page.getByText("1 / 2").waitFor();
    expect(await skipped.count()).toBe(0);
    await page.getByLabel("One step forward").click();
    await node(page, 5).getByText("No power").waitFor();
    for (const [line, why] of [
      ["crsh 5", 'there is no command "crsh"'],
      ["propose hello 1", 'the node id must come before "hello"'],
      ["disk 1 slow fast", 'disk does not accept "fast"'],
      ["deliver 9", "there is no node 9"],
    ]) {
      await openFile(page, `${saved}${line}\n`);
      await page.getByText(`Error: lesson.txt:4: ${why}.`).waitFor();
    }
  });

  test("a second split replaces the first, so that its majority elects a leader", async () => {
    const page = await open(`${url}#story=split-network`);
    await page.getByLabel("Step", { exact: true }).fill("26");
    await page.getByRole("button", { name: "Split the network" }).click();
    await page.getByRole("checkbox", { name: "3" }).check();
    await page.getByRole("button", { name: "Split", exact: true }).click();
    await page.getByText("nodes 1, 2 and 3 on one side, the rest on the other").waitFor();
    await page.getByLabel("Value to write").fill("three");
    await page.getByRole("button", { name: "Write" }).click();
    await runUntil(page, "Entry 4 is committed");
    expect(await page.getByTitle(/: three, committed/).count()).toBeGreaterThan(0);
  });

  test("lists no outdated output of an edited story, and shows comments at the end of a line and of the file", async () => {
    const page = await open(url);
    const saved = await readFile(new URL("../../raft/scenarios/split-network.txt", import.meta.url), "utf8");
    const edited = saved.replace("propose 5 kept", "propose 5 mine # It is my value.");
    await openFile(page, `${edited}5 crash\n\n# That is all.\n`);
    expect(await page.locator(".skipped pre").textContent()).toMatch(/^lesson.txt:\d+: 5 crash$/);
    const step = page.getByLabel("Step", { exact: true });
    await step.fill("50");
    await page.locator(".intro").getByText("It is my value.").waitFor();
    await page.getByText("A client asks node 5 to write “mine”.").waitFor();
    await step.press("End");
    await page.locator(".intro").getByText("That is all.").waitFor();
  });

  test("says when a command has no effect or concerns one node, and refuses an unknown peer", async () => {
    const page = await open(url);
    const led = "cluster 1 2 3\nautomatic\ncampaign 1\nstabilize\n";
    await openFile(page, `${led}partition 1 2 3\nstatus 1\nforget-leader 1\n`);
    await page.getByLabel("Step", { exact: true }).press("End");
    await page.getByText("All nodes are on one side, so this cuts no link.").waitFor();
    await page.getByText("This is the state of node 1.").waitFor();
    await page.getByText("Node 1 is the leader itself, so it has none to forget.").waitFor();
    await openFile(page, `${led}unreachable 1 peer=9\n`);
    expect(await page.getByRole("alert").textContent()).toBe("Error: lesson.txt:5: there is no node 9.");
  });

  test("moves the focus to the actions when the focused button goes away", async () => {
    const page = await open(`${url}#story=election`);
    const focusedActions = page.locator("section.actions:focus");
    for (let step = 0; step < 2; step += 1) await page.getByLabel("One step forward").click();
    await page.getByRole("button", { name: /^From node 1 to node 3/ }).press("Enter");
    await page.getByRole("button", { name: "Drop", exact: true }).press("Enter");
    await focusedActions.waitFor();
    await page.getByRole("button", { name: /^From node 1 to node 2/ }).press("Enter");
    await page.keyboard.press("l");
    await focusedActions.waitFor();
    await node(page, 2).press("Enter");
    await page.getByRole("button", { name: "Cut its power" }).press("Enter");
    await focusedActions.waitFor();
    await page.keyboard.press("Tab");
    expect(await page.locator(":focus").textContent()).toBe("Restart it");
  });

  test("shows an error within a low window", async () => {
    const page = await open(url, { viewport: { width: 1_280, height: 650 } });
    await openFile(page, "campain 1\n");
    const { y, height } = (await page.getByRole("alert").boundingBox()) ?? expect.fail();
    expect(y).toBeGreaterThan(0);
    expect(Math.floor(y + height)).toBeLessThanOrEqual(650);
  });

  test("keeps the last ten sessions across a reload", async () => {
    const page = await open(url);
    // Each step forward extends the session, and the new cluster moves it to the list.
    for (let session = 0; session < 11; session += 1) {
      await page.getByLabel("One step forward").click();
      await page.getByRole("button", { name: "Stories" }).click();
      await page.getByRole("dialog").getByRole("button", { name: "3", exact: true }).click();
      await page.locator("dialog").waitFor({ state: "detached" });
    }
    await page.reload();
    await page.getByRole("button", { name: "Stories" }).click();
    const recent = page.getByRole("dialog").getByRole("button", { name: "Back to" });
    await expect.poll(() => recent.count()).toBe(10);
  });

  test("works by touch on a phone without horizontal overflow", async () => {
    const page = await open(`${url}#story=election`, { phone: true });
    for (let step = 0; step < 2; step += 1) await page.getByLabel("One step forward").tap();
    const message = page.getByRole("button", { name: "From node 1 to node 3: Would you vote for me?" });
    // The touch target extends slightly beyond the message.
    const beside = async () => {
      const { x, y, height } = (await message.boundingBox()) ?? { x: 0, y: 0, height: 0 };
      const at = `${x - 3}, ${y + height / 2}`;
      return page.evaluate(`document.elementFromPoint(${at})?.getAttribute("aria-label")`);
    };
    await expect.poll(beside).toContain("From node 1 to node 3");

    await page.evaluate("location.hash = '#story=first-steps'");
    await page.getByRole("heading", { name: "First steps" }).waitFor();
    await page.getByLabel("Step", { exact: true }).fill("20");
    await node(page, 5).tap();
    await page.getByRole("button", { name: "Make it leader" }).tap();
    await runUntil(page, "Node 5 leads term 3");
    expect(await page.evaluate("document.documentElement.scrollWidth")).toBe(390);
    await page.setViewportSize({ width: 320, height: 640 });
    await expect.poll(() => page.evaluate("document.documentElement.scrollWidth")).toBe(320);
  });

  test("works by keyboard and respects reduced motion", async () => {
    const page = await open(url, { reducedMotion: "reduce" });
    await node(page, 3).waitFor();
    await page.keyboard.press("3");
    await page.getByRole("heading", { name: "Node 3: No leader" }).waitFor();
    await page.keyboard.press("Escape");
    await page.keyboard.press("Space");
    await page.keyboard.press("Space");
    await page.getByRole("button", { name: "Run", exact: true }).waitFor();
    for (let step = 0; step < 15; step += 1) await page.keyboard.press("ArrowRight");
    await page.getByText("Node 2 has heard from no leader").waitFor();
    expect(await page.evaluate("document.getAnimations().length")).toBe(0);
  });

  test("closes a dialog on Escape after a click inside it", async () => {
    const page = await open(url);
    await page.getByRole("button", { name: "Stories" }).click();
    await page.getByRole("heading", { name: "Begin here" }).click();
    await page.keyboard.press("Escape");
    await page.getByRole("dialog").waitFor({ state: "detached" });
  });

  test("preserves focus and leaves arrow keys to scrollable elements", async () => {
    const page = await open(`${url}#story=first-steps`);
    await page.getByLabel("Step", { exact: true }).fill("30");
    await page.getByLabel("Step", { exact: true }).press("3");
    await page.getByRole("heading", { name: /^Node 3:/ }).waitFor();
    await page.getByLabel("Step", { exact: true }).press("Escape");
    await page.getByRole("heading", { name: /^Node 3:/ }).waitFor({ state: "detached" });
    await page.getByRole("button", { name: "Share" }).press("Enter");
    await page.getByRole("button", { name: "Close" }).press("Enter");
    await page.locator("dialog").waitFor({ state: "detached" });
    await page.locator("button:focus", { hasText: "Share" }).waitFor();
    await page.locator(".scroller").press("ArrowLeft");
    expect(await page.locator(".count").textContent()).toMatch(/^30 /);
    await page.getByRole("heading", { name: "Logs" }).click();
    await page.keyboard.press("ArrowLeft");
    await page.getByText(/^29 /).waitFor();
  });

  test("reports a link that contains no story", async () => {
    const page = await open(`${url}#play=nothing`);
    await page.getByText("Error: the link contains no complete story").waitFor();
  });
});
