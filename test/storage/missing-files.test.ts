// A blank log or store is only begun where there is certainly none: it would take the place of one that is merely out of reach.

import { readFileSync, renameSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { KvStateMachine } from "../../src/placement/kv/kv-state-machine.js";
import { openLog, temporaryFolder } from "./support.js";

const FILES = [
  { name: "raft.mdb", open: (dir: string) => openLog(dir) },
  { name: "state.mdb", open: (dir: string) => KvStateMachine.open({ dir }) },
];

test.skipIf(process.platform === "win32").each(FILES)(
  "$name that is a link to a disk which is not mounted is refused, and opens when that is back",
  async ({ name, open }) => {
    const [dir, other] = [await temporaryFolder(), await temporaryFolder()];
    const [link, mounted, unmounted] = [join(dir, name), join(other, name), join(other, "away")];
    await (await open(dir)).close();
    renameSync(link, unmounted);
    symlinkSync(mounted, link);
    await expect(open(dir)).rejects.toMatchObject({ code: "unreachable", file: link });
    renameSync(unmounted, mounted);
    await (await open(dir)).close();
    expect(readFileSync(link)).toEqual(readFileSync(mounted));
  },
);

test.skipIf(process.platform === "win32").each(FILES)(
  "$name of which the file system does not say whether it is there is refused",
  async ({ name, open }) => {
    const dir = await temporaryFolder();
    symlinkSync(name, join(dir, name));
    await expect(open(dir)).rejects.toMatchObject({ code: "unreachable", cause: { code: "ELOOP" } });
  },
);
