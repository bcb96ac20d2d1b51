// A killed process may have renamed a file without flushing its folder. A start must not rely on such a name.

import { mkdirSync, statSync } from "node:fs";
import { dirname } from "node:path";
import { expect } from "vitest";
import { SILENT } from "../../../src/raft/runtime/options.js";
import { watchFlushes } from "../../raft/storage/support.js";
import { addressesFor, startHost } from "../../support/nodes.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { TextStateMachine } from "../../support/text-state-machine.js";
import { testUnlessWindows } from "../../support/windows-rules.js";

testUnlessWindows(
  "a start flushes the folders of a group and of its state before it opens a user's state machine",
  async () => {
    const members = await addressesFor(1);
    const flushes = await watchFlushes();
    const unflushed: string[][] = [];
    let since = 0;
    const stateMachine = (dir: string): TextStateMachine => {
      mkdirSync(dir, { recursive: true });
      const flushed = flushes.slice(since).map(({ ino }) => ino);
      unflushed.push([dir, dirname(dir)].filter((folder) => !flushed.includes(statSync(folder).ino)));
      return new TextStateMachine();
    };
    const options = { dataDir: temporaryFolder(), group: () => ({ stateMachine }), logger: SILENT };
    const first = await startHost(members[0], options);
    await first.createGroup({ id: 7, members });
    await first.close();
    since = flushes.length;
    await startHost(members[0], options);
    await expect.poll(() => unflushed).toHaveLength(2);
    expect(unflushed[1]).toEqual([]);
  },
);
