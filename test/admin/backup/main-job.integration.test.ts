// The main job of backups, quick enough for `npm test`. The other files of this folder cover faults and many groups.

import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { restoreBackup, saveBackup, verifyBackup } from "../../../src/admin/backup/backups.js";
import { TestCluster } from "../../store/cluster.js";
import { clientOf } from "../../support/client.js";
import { temporaryFolder } from "../../support/temporary-folder.js";

test("a new cluster that is restored from a backup has the keys that were written before it", async () => {
  const folder = temporaryFolder();
  const [file, dataDir] = [join(folder, "backup"), join(folder, "restored")];
  const client = clientOf((await TestCluster.start(onTestFinished, 1)).endpoints);
  await client.set("before", "saved");
  const { checksum } = await saveBackup(client, file);
  await client.set("after", "not saved");
  expect(await verifyBackup(file)).toMatchObject({ clusterId: "test", checksum });

  const options = { clusterId: "restored", dataDir };
  const restored = await TestCluster.start(onTestFinished, 0, { spare: 1, overrides: options });
  await restoreBackup(file, { ...options, id: 1, members: restored.addresses });
  await restored.startNode(1n);
  const { entries } = await clientOf([restored.address(1n)]).range({});
  expect(entries.map(({ key, value }) => `${key}=${Buffer.from(value)}`)).toEqual(["before=saved"]);
});
