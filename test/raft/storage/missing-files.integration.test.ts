// A blank log or store is created only if there is certainly none. Otherwise it could replace one that is only unreachable.

import { readFileSync, renameSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { KvStateMachine } from "../../../src/store/kv/kv-state-machine.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { openLog } from "./support.js";

const FILES = [
  { name: "raft.mdb", open: (dir: string) => openLog(dir) },
  { name: "state.mdb", open: (dir: string) => KvStateMachine.open({ dir }) },
];

test.skipIf(process.platform === "win32").each(FILES)(
  "$name linked to an unmounted disk is rejected until the disk is back",
  async ({ name, open }) => {
    const [dir, other] = [temporaryFolder(), temporaryFolder()];
    const [link, mounted, unmounted] = [join(dir, name), join(other, name), join(other, "away")];
    await (await open(dir)).close();
    renameSync(link, unmounted);
    symlinkSync(mounted, link);
    await expect(open(dir)).rejects.toMatchObject({ code: "unreachable", file: link });
    renameSync(unmounted, mounted);
    await (await open(dir)).close();
    expect(readFileSync(link).equals(readFileSync(mounted))).toBe(true);
  },
);

test.skipIf(process.platform === "win32").each(FILES)(
  "$name is rejected if the file system cannot report whether it exists",
  async ({ name, open }) => {
    const dir = temporaryFolder();
    symlinkSync(name, join(dir, name));
    await expect(open(dir)).rejects.toMatchObject({ code: "unreachable", cause: { code: "ELOOP" } });
  },
);
