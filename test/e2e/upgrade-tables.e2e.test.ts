// Tests the table commands beside a node of version 0.4.0, which has databases but no TableService. OLDER_CHECKOUT is the path of a
// built checkout; with any other version the test is skipped. `npm run test:release` runs it against the last release.

import { existsSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { freePorts } from "../support/ports.js";
import { PROJECT_ROOT } from "../support/source-files.js";
import { temporaryFolder } from "../support/temporary-folder.js";
import { TestProcess } from "../support/test-process.js";
import { retryUntilOk, run, runOk } from "./support.js";

const { OLDER_CHECKOUT = "" } = process.env;
const FEED_NODE = join(PROJECT_ROOT, "test", "e2e", "feed-node.mjs");
const DATABASE = join(OLDER_CHECKOUT, "dist", "machine", "database");
const lacksTableService =
  OLDER_CHECKOUT !== "" && existsSync(DATABASE) && !existsSync(join(DATABASE, "operator"));

test.runIf(lacksTableService)("beside an older node, the table commands work or say why not", async () => {
  const folder = temporaryFolder();
  const members = (await freePorts(3)).map((port, at) => ({ id: at + 1, address: `127.0.0.1:${port}` }));
  const [older] = members.map(({ id }) => {
    const checkout = id === 1 ? OLDER_CHECKOUT : PROJECT_ROOT;
    const options = { checkout, id, members, dataDir: join(folder, `${id}`) };
    const node = new TestProcess(process.execPath, [FEED_NODE, JSON.stringify(options)]);
    onTestFinished(() => node.kill());
    return node;
  });
  const env = {
    PLACEMENT_ENDPOINTS: members.map(({ address }) => address).join(),
    PLACEMENT_DEADLINE_MS: "30000",
  };
  const put = (seat: string, name: string) => ["table", "put", "seats", seat, JSON.stringify({ name })];

  await retryUntilOk(["leader", "transfer", "2"], env);
  await runOk(put("1", "Bob"), env);
  await runOk(put("2", "Ada"), env);
  await older?.says(/^\(operator\) .*"key":2,.*"name":"Ada".* by name: 2,1$/m);
  expect(await runOk(["state", "diff"], env)).toMatch(/^equal at index \d+: nodes 1, 2, 3/);
  expect(await run(["table", "list", "-e", members[0]?.address ?? ""], env)).toMatchObject({
    status: 1,
    stderr: expect.stringContaining("0.4.0 or earlier: upgrade it"),
  });

  await retryUntilOk(["leader", "transfer", "1"], env);
  expect(await runOk(["table", "get", "seats", "2"], env)).toContain("Ada");
  expect(await run(put("3", "Eve"), env)).toMatchObject({
    status: 1,
    stderr: expect.stringMatching(/the leader cannot write rows.*leader transfer/),
  });
});
