// The main job of etcd's API, quick enough for `npm test`. The other files of this folder cover each service in depth.

import { once } from "node:events";
import { Etcd3 } from "etcd3";
import { expect, onTestFinished, test } from "vitest";
import { TestCluster } from "../cluster.js";

test("a client of etcd writes, compares, watches, and loses a key with its lease", async () => {
  const cluster = await TestCluster.start(onTestFinished, 1);
  await cluster.leader();
  const etcd = new Etcd3({ hosts: `http://${cluster.address(1n)}` });
  onTestFinished(() => etcd.close());
  const claim = (value: string) =>
    etcd.if("owner", "Create", "==", 0).then(etcd.put("owner").value(value)).commit();
  expect(await claim("first")).toMatchObject({ succeeded: true });
  expect(await claim("second")).toMatchObject({ succeeded: false });

  const lease = etcd.lease(600, { autoKeepAlive: false });
  await lease.put("session").value("open");
  expect(await etcd.getAll().strings()).toEqual({ owner: "first", session: "open" });
  const watcher = await etcd.watch().key("session").create();
  const [[deleted]] = await Promise.all([once(watcher, "delete"), lease.revoke()]);
  await watcher.cancel();
  expect(String(deleted.key)).toBe("session");
  expect(await etcd.getAll().keys()).toEqual(["owner"]);
});
