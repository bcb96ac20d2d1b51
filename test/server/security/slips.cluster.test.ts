// A slip in the security settings closes a node instead of opening it, and other users of the machine cannot read its files.

import { chmodSync, mkdirSync, readdirSync, rmSync, statSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { createToken, tokenLines } from "../../../src/server/services/access/access-tokens.js";
import { runInProcess } from "../../cli/recorded-output.js";
import { shop, startShop, startShopNode } from "../../database/client/shop.js";
import { addressesFor, startHost } from "../../support/nodes.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { TextStateMachine } from "../../support/text-state-machine.js";

const PEER = createToken("nodes", ["peer"]);

function newTokensFile(): string {
  const file = join(temporaryFolder(), "tokens.toml");
  writeFileSync(file, tokenLines(PEER).join("\n"));
  return file;
}

test.for<[string, (tokensFile: string) => object]>([
  ["tokensFile", (tokensFile) => ({ tokensFile })],
  ["acess.tokensFile", (tokensFile) => ({ acess: { tokensFile } })],
])("a node does not start with the misplaced option %s", async ([name, optionsOf]) => {
  await expect(startShop(optionsOf(newTokensFile()))).rejects.toThrow(`${name} is not an option`);
});

test("a group does not open with tokens that its host lacks", async () => {
  const members = await addressesFor(1);
  const group = () => Object({ access: { tokensFile: newTokensFile() } });
  const host = await startHost(members[0], { machine: shop, group });
  await expect(host.createGroup({ id: 1, members })).rejects.toThrow("give it to startRaftHost");
});

test("a program may pass its own settings beside the options that use them", async () => {
  const tokensFile = newTokensFile();
  const { address } = await startShop(Object({ tokensFile, accessKey: "key", access: { tokensFile } }));
  expect((await runInProcess("table", "scan", "stock", "-e", address)).notes).toContain(
    "requires an access token",
  );
});

test("a folder that has required tokens starts without them only after its mark is deleted", async () => {
  const members = await addressesFor(1);
  const dataDir = temporaryFolder();
  const run = async (access: object) =>
    (await startShopNode(members[0], members, { dataDir, access })).close();
  const tokensFile = newTokensFile();
  await run({ tokensFile, anonymous: true });
  await run({});
  await run({ tokensFile });
  const mark = join(dataDir, "log", "requires-tokens");
  await expect(run({ tokensFile: undefined })).rejects.toThrow(`delete ${mark}`);
  rmSync(mark);
  await run({});
});

describe.runIf(process.platform !== "win32")("other users", () => {
  const modeOf = (...path: string[]): string => (statSync(join(...path)).mode & 0o777).toString(8);

  function openFolder(): string {
    const folder = temporaryFolder();
    chmodSync(folder, 0o775);
    return folder;
  }

  test("lose an existing data folder, which its group keeps", async () => {
    const members = await addressesFor(1);
    const dataDir = openFolder();
    for (let start = 0; start < 2; start += 1) {
      await (await startShopNode(members[0], members, { dataDir, stateDir: "rows" })).close();
      expect(modeOf(dataDir)).toBe("770");
      chmodSync(dataDir, 0o775);
    }
  });

  test("are mentioned in the log only when they lose a folder that was in use", async () => {
    const members = await addressesFor(1);
    const dataDir = openFolder();
    async function isMentioned(): Promise<boolean> {
      const lines: string[] = [];
      const info = (_: object, message: string): void => void lines.push(message);
      const logger = { debug() {}, info, warn() {}, error() {} };
      await (await startShopNode(members[0], members, { dataDir, logger })).close();
      return lines.some((line) => line.includes("give those who read it its group"));
    }
    expect([await isMentioned(), await isMentioned()]).toEqual([false, false]);
    chmodSync(dataDir, 0o775);
    expect(await isMentioned()).toBe(true);
  });

  test.for(["state", "snapshots"])("lose the folder that the link %s leads to", async (name) => {
    const members = await addressesFor(1);
    const [dataDir, disk] = [openFolder(), openFolder()];
    symlinkSync(disk, join(dataDir, name));
    await startShopNode(members[0], members, { dataDir });
    expect(modeOf(disk)).toBe("770");
  });

  test("lose a state folder beside the data folder, but not the folder around both", async () => {
    const members = await addressesFor(1);
    const around = openFolder();
    await startShopNode(members[0], members, { dataDir: join(around, "data"), stateDir: "../data-state" });
    expect([modeOf(around), modeOf(around, "data-state")]).toEqual(["775", expect.stringMatching(/0$/)]);
  });

  test("lose the outlying state folder of a group, even if its machine creates it only later", async () => {
    const members = await addressesFor(1);
    const around = openFolder();
    const stateMachine = () => Object.assign(new TextStateMachine(), { inMemory: false });
    const group = () => ({ stateMachine, stateDir: "../../../late" });
    const host = await startHost(members[0], { dataDir: join(around, "data"), group });
    await host.createGroup({ id: 7, members });
    mkdirSync(join(around, "late"), { recursive: true });
    expect(modeOf(around, "late")).toMatch(/0$/);
  });

  test.for(["node", "host"])("lose only the entries of a %s in a folder with other files", async (kind) => {
    const members = await addressesFor(1);
    const dataDir = openFolder();
    mkdirSync(join(dataDir, "public"));
    chmodSync(join(dataDir, "public"), 0o755);
    if (kind === "node") await startShopNode(members[0], members, { dataDir });
    else await (await startHost(members[0], { dataDir, machine: shop })).createGroup({ id: 7, members });
    const folders = readdirSync(dataDir, { withFileTypes: true }).filter((entry) => entry.isDirectory());
    const open = folders.map(({ name }) => name).filter((name) => !modeOf(dataDir, name).endsWith("0"));
    expect([modeOf(dataDir), open]).toEqual(["775", ["public"]]);
  });

  test("must not be able to read the peer token", async () => {
    const folder = openFolder();
    const peerTokenFile = join(folder, "peer.token");
    writeFileSync(peerTokenFile, PEER.token);
    const startWith = (fileMode: number, folderMode: number) => {
      chmodSync(peerTokenFile, fileMode);
      chmodSync(folder, folderMode);
      return startShop({ access: { tokensFile: newTokensFile(), peerTokenFile } });
    };
    const isBelowPrivateFolder = !/[1357]$/.test(modeOf(folder, ".."));
    if (!isBelowPrivateFolder)
      await expect(startWith(0o444, 0o755)).rejects.toThrow(`chmod o-r ${peerTokenFile}`);
    await startWith(0o640, 0o755);
    await startWith(0o644, 0o750);
  });
});
