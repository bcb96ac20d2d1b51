// Which tokens a node keeps while its token file is invalid, on simulated time.

import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { NodeAccess } from "../../../src/server/security/access.js";
import { createToken, type NewToken, tokenLines } from "../../../src/server/services/access/access-tokens.js";
import { ManualClock } from "../../../src/testing/manual-clock.js";
import { temporaryFolder } from "../../support/temporary-folder.js";

const LEAKED = createToken("leaked", ["admin"]);
const SHOP = createToken("shop", ["client"]);
const OWN = createToken("own", ["peer", "admin"]);
const OTHER = createToken("other", ["peer"]);
const ALL = ["leaked admin", "shop client", "own peer,admin", "other peer"];
const ONLY_NODES = ["own peer", "other peer"];

const textOf = (...tokens: NewToken[]): string => `${tokens.flatMap(tokenLines).join("\n")}\n`;
const VALID = textOf(LEAKED, SHOP, OWN, OTHER);

async function start() {
  const folder = temporaryFolder();
  const [tokensFile, peerTokenFile] = [join(folder, "tokens.toml"), join(folder, "peer.token")];
  writeFileSync(tokensFile, VALID);
  writeFileSync(peerTokenFile, OWN.token);
  const clock = new ManualClock();
  const options = { addresses: {}, hasPeers: true, clock, logger: SILENT };
  const access = await NodeAccess.load({ ...options, access: { tokensFile, peerTokenFile } });
  onTestFinished(() => {
    access.close();
    expect(clock.timerCount).toBe(0);
  });
  /** Changes the file, and returns the accepted tokens this long after the node has noticed it. */
  const after = async (
    contents: string | Buffer | undefined,
    waitMs: number,
  ): Promise<string[] | undefined> => {
    if (contents === undefined) rmSync(tokensFile, { force: true });
    else writeFileSync(tokensFile, contents);
    await access.reload();
    await clock.advance(waitMs);
    await access.reload();
    return access.tokens?.entries.map(({ name, roles }) => `${name} ${roles}`);
  };
  return { after };
}

test.for<[string, string | Buffer | undefined, string[]]>([
  ["is empty", "", ONLY_NODES],
  ["is gone", undefined, ONLY_NODES],
  ["has a typo", textOf(SHOP, OWN, OTHER).replace("roles", "role"), ALL.slice(1)],
  ["has the token only in a comment", `# ${LEAKED.sha256}\n${textOf(SHOP, OWN, OTHER)}[`, ALL.slice(1)],
  ["is not UTF-8", Buffer.from(`ä${textOf(SHOP, OWN, OTHER)}`, "latin1"), ALL.slice(1)],
  ["lacks the nodes too", `${textOf(SHOP)}[`, ["shop client", "own peer"]],
  ["has a new token", `${VALID}${textOf(createToken("new", ["admin"]))}[`, ALL],
])("a node keeps only what a file still has that %s, until it is valid again", async ([, contents, kept]) => {
  const { after } = await start();
  expect(await after(contents, 2_000)).toEqual(kept);
  expect(await after(VALID, 0)).toEqual(ALL);
});

test("a file that is saved in two steps revokes nothing, however often that happens", async () => {
  const { after } = await start();
  for (let save = 0; save < 3; save += 1) {
    expect(await after("", 1_900)).toEqual(ALL);
    expect(await after(VALID, 0)).toEqual(ALL);
  }
});

test("further invalid edits do not postpone a revocation", async () => {
  const { after } = await start();
  await after(`${textOf(SHOP, OWN, OTHER)}[`, 1_000);
  expect(await after(`${textOf(SHOP, OWN, OTHER)}[[`, 1_000)).toEqual(ALL.slice(1));
});
