// Tests a session's timeline, and saving it as a link or as a test file.

import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { deflateRawSync } from "node:zlib";
import { describe, expect, test } from "vitest";
import { isDesktopFile } from "../../../../src/util/desktop-files.js";
import { CHAPTERS } from "../../../../src/web/playground/page/library-dialog.js";
import { pack, unpack } from "../../../../src/web/playground/session/link.js";
import { CommandRefused, MAX_STEPS, Session } from "../../../../src/web/playground/session/session.js";
import { randomIntOf } from "../../../../src/web/playground/story/arguments.js";
import {
  readShort,
  readStory,
  skippedLines,
  writeShort,
  writeTranscript,
} from "../../../../src/web/playground/story/lines.js";
import { transcribe } from "../../../../src/web/playground/story/transcript.js";
import { PROJECT_ROOT } from "../../../support/source-files.js";

const FOLDER = join(PROJECT_ROOT, "test", "raft", "scenarios");
const BY_HAND = [
  "# A night in the life of a cluster.\ncluster 1 2 3 4 5 seed=3",
  "automatic",
  "run ticks=45",
  "propose 1 first",
  "run ticks=9",
  "# Somebody trips over a cable.\ncrash 2",
  "run ticks=40",
  "restart 2",
  "deliver 2 nth=1",
  "run",
].join("\n");

/** Returns the whole view as text. */
function seen(session: Session): string {
  return JSON.stringify(session.view, (_, value: unknown) =>
    typeof value === "bigint" ? `${value}` : value,
  );
}

describe("the timeline", () => {
  test("a step shows the same state however it is reached", () => {
    const session = Session.of(readStory(BY_HAND, "by hand"));
    const end = seen(session);
    session.goTo(50);
    const early = seen(session);
    expect(early).not.toBe(end);
    session.goTo(10);
    session.goTo(50);
    expect(seen(session)).toBe(early);
    session.goTo(session.steps.length);
    expect(seen(session)).toBe(end);
  });

  test("a refused command changes nothing", () => {
    const session = Session.of(readStory(BY_HAND, "by hand"));
    const before = seen(session);
    expect(() => session.do("tick 1 2 9")).toThrow("there is no node 9");
    expect(seen(session)).toBe(before);
    expect(() => session.do("crash")).toThrow(new CommandRefused("a node id is required"));
    expect(() => session.do("constructor")).toThrow(new CommandRefused('there is no command "constructor"'));
    expect(() => session.do("what is (this")).toThrow('cannot read the argument at "(this"');
  });

  test("the number of steps is limited", () => {
    const runs = "run ticks=1000\n".repeat(MAX_STEPS / 1_000);
    expect(() => Session.of(readStory(`cluster 1 2 3\n${runs}`, "long"))).toThrow(
      `at most ${MAX_STEPS} steps`,
    );
  });
});

describe("hand-written stories", () => {
  test("a story round-trips through a link", async () => {
    const lines = readStory(BY_HAND, "by hand");
    const packed = await pack(writeShort(lines));
    expect(packed).toMatch(/^[\w-]+$/);
    expect(packed.length).toBeLessThan(300);
    expect(writeShort(readStory(await unpack(packed), "link"))).toBe(writeShort(lines));
  });

  test("a story is saved as a test file", () => {
    const written = writeTranscript(readStory(BY_HAND, "by hand"));
    expect(written).toContain("# Somebody trips over a cable.\ncrash 2\n----\n");
    expect(written).toContain("leads term 2");
    expect(transcribe(written, "again")).toBe(written);
    expect(writeShort(readStory(written, "again"))).toBe(writeShort(readStory(BY_HAND, "by hand")));
  });

  test("a command without a separator plays, but is refused in a test file", () => {
    const text = "cluster 1\n----\nok\n\nrun\ncrash 1\n----\nok\n";
    expect(writeShort(readStory(text, "by hand"))).toBe("cluster 1\nrun ticks=1\ncrash 1\n");
    expect(() => transcribe(text, "by hand")).toThrow('by hand:5: "run" has no ---- in the line after it');
  });

  test("a run of more than a thousand ticks can be shared and saved", () => {
    const lines = readStory("cluster 1\n# Time passes.\nrun ticks=1000\nrun ticks=2", "by hand");
    for (const written of [writeShort(lines), writeTranscript(lines)]) {
      const again = readStory(written, "again");
      expect(again).toHaveLength(1_003);
      expect(again.flatMap(({ comment }) => comment || [])).toEqual(["Time passes."]);
    }
  });

  test("a backslash continues a command only in a test file", () => {
    expect(writeShort(readStory("cluster 1 \\\n  2\n----\nok\n", "by hand"))).toBe("cluster 1 2\n");
    expect(readStory("cluster 1\npropose 1 a\\\nrun", "by hand")).toHaveLength(3);
  });

  test.each(["1 crash", "1. crash 1", "1: crash", "1 campaign", "1 drop"])(
    "a line that only looks like output is named: %s",
    (added) => {
      const text = `cluster 1\n----\nok\n${added}\ncrash 1\n`;
      expect(writeShort(readStory(text, "by hand"))).toBe("cluster 1\ncrash 1\n");
      expect(skippedLines(text, "by hand")).toEqual([`by hand:4: ${added}`]);
    },
  );

  test("a saved story still plays after an edit that outdates its output", () => {
    const edited = transcribe("cluster 1 2\n----\n\nlog 1\n----\n", "saved").replace("log 1", "log 2");
    expect(Session.of(readStory(edited, "by hand")).steps).toHaveLength(2);
    expect(skippedLines(edited, "by hand")).toEqual([]);
  });

  test("a comment may end a line, or follow the last command", () => {
    const text = "cluster 1\n# Before.\npropose 1 a#b #c # Why (not)?\nrun ticks=2\n# The end.\n";
    expect(readStory(text, "by hand").slice(1)).toMatchObject([
      { command: "propose 1 a#b #c", comment: "Before.\nWhy (not)?" },
      { command: "run", comment: "" },
      { command: "run", comment: "The end." },
    ]);
    expect(transcribe("cluster 1 # Alone.\n----\n", "by hand")).toBe("cluster 1 # Alone.\n----\nok\n");
  });

  test("a link keeps every # of a command", () => {
    const text = "cluster 1\n# A comment.\npropose 1 #a # b\n";
    expect(readShort(text, "the link")[1]).toMatchObject({
      command: "propose 1 #a # b",
      comment: "A comment.",
    });
  });

  test("commands can be indented, and lines can end in CRLF", () => {
    const text = "cluster 1 2 3\r\n  automatic\r\n\t# Time.\r\n  run ticks=2\r\n";
    expect(readStory(text, "by hand")).toMatchObject([
      { command: "cluster 1 2 3" },
      { command: "automatic" },
      { command: "run", comment: "Time." },
      { command: "run", comment: "" },
    ]);
    const transcript = transcribe("cluster 1\r\n----\r\n\r\nlog 1\r\n---- \r\n", "by hand");
    expect(transcript).toBe("cluster 1\n----\nok\n\nlog 1\n---- \n1: (no entries)\n");
  });

  test.each([
    ["cluster 1 2 3\n\n# Somebody is in a hurry.\ncampain 1\n", 'by hand:4: there is no command "campain"'],
    ["cluster 1 2 3\nrun\ntransfer 1 to=(2", 'by hand:3: cannot read the argument at "to=(2"'],
    ["cluster 1 2 3\nrun tick=5", "by hand:2: run has no option tick"],
    ["cluster 1 2 3\nrun 5", 'by hand:2: run does not accept "5"'],
    ["cluster 1\n----\nok\n  crsh 1\n", 'by hand:4: there is no command "crsh"'],
    ["cluster 1\n----\nok\n\n1 crash\n", 'by hand:5: there is no command "1"'],
    ["# To be written.\n", "by hand has no commands"],
  ])("an error names its line: %j", (text, why) => {
    expect(() => Session.of(readStory(text, "by hand"))).toThrow(why);
  });
});

test("a story with thousands of steps round-trips through a link", async () => {
  const draw = randomIntOf(1);
  const word = () => draw(0, 2 ** 32).toString(36);
  const story = Array.from({ length: 12_000 }, () => `propose 1 ${word()}${word()}${word()}\n`).join("");
  expect((await unpack(await pack(story))) === story).toBe(true);
});

test("rejects a link that is invalid or unpacks to more than 1 MB", async () => {
  await expect(unpack("abc")).rejects.toThrow();
  const long = "run\n".repeat(250_000);
  expect((await unpack(await pack(long))) === long).toBe(true);
  await expect(pack(`${long}#`)).rejects.toThrow("at most 1000000 bytes");
  const packed = deflateRawSync(`${long}#`).toString("base64url");
  await expect(unpack(packed)).rejects.toThrow("at most 1000000 bytes");
});

/** Returns the lines without comments and blank lines. */
function happenings(transcript: string): string[] {
  return transcript.split("\n").filter((line) => line !== "" && !line.startsWith("#"));
}

const stories = readdirSync(FOLDER).filter((name) => name.endsWith(".txt") && !isDesktopFile(name));

test("every story is listed in a chapter", () => {
  const listed = Object.values(CHAPTERS).flatMap((names) => names.map((name) => `${name}.txt`));
  expect(listed.sort()).toEqual(stories.sort());
});

test.each(stories)("%s opens, violates no safety property, and saves unchanged", (name) => {
  const text = readFileSync(join(FOLDER, name), "utf8");
  const session = Session.of(readStory(text, name));
  expect(session.steps.flatMap(({ violations }) => violations)).toEqual([]);
  expect(session.steps.flatMap(({ remarks }) => remarks).length).toBeGreaterThan(0);
  expect(happenings(writeTranscript(session.steps))).toEqual(happenings(text));
  expect(skippedLines(text, name)).toEqual([]);
});
