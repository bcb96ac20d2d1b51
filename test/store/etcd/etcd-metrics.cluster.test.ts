import { expect, onTestFinished, test } from "vitest";
import type { PlacementCenter } from "../../../src/store/server.js";
import { connect, watchFrom } from "../../programs/etcd-migration/contents.js";
import { TestCluster } from "../cluster.js";

/** Returns the samples by name and labels. */
async function scrape({ httpAddress }: PlacementCenter): Promise<Record<string, number>> {
  const page = await (await fetch(`http://127.0.0.1:${httpAddress?.port}/metrics`)).text();
  const samples = page.split("\n").filter((line) => /^(etcd|grpc)_/.test(line));
  return Object.fromEntries(samples.map((line) => [line.split(" ")[0], Number(line.split(" ")[1])]));
}

test("etcd's series count each call once, on the node that the client called", async () => {
  const cluster = await TestCluster.start(onTestFinished, 2, {
    overrides: { etcdMetrics: true, http: "127.0.0.1:0" },
  });
  const [leader, follower] = [cluster.node(await cluster.leader()), await cluster.follower()];
  await expect.poll(() => follower.store.commandFormats.allowed).toBeGreaterThan(4);
  const api = connect(cluster.address(follower.node.id));
  const put = 'grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"';
  const watch = 'grpc_method="Watch",grpc_service="etcdserverpb.Watch",grpc_type="bidi_stream"';
  await api.kv.put({ key: Buffer.from("a"), value: Buffer.alloc(100) });
  await expect(api.kv.put({ key: Buffer.from("a"), lease: 1n })).rejects.toThrow("lease not found");
  expect(await scrape(follower)).toMatchObject({
    [`grpc_server_started_total{${put}}`]: 2,
    [`grpc_server_handled_total{grpc_code="OK",${put}}`]: 1,
    [`grpc_server_handled_total{grpc_code="NotFound",${put}}`]: 1,
    [`grpc_server_handled_total{grpc_code="Unavailable",${put}}`]: 0,
    [`grpc_server_handling_seconds_bucket{${put},le="+Inf"}`]: 2,
    etcd_network_client_grpc_received_bytes_total: 105 + 5,
    etcd_server_has_leader: 1,
  });
  expect(await scrape(leader)).toMatchObject({ [`grpc_server_started_total{${put}}`]: 0 });

  const cancelled = `grpc_server_handled_total{grpc_code="Canceled",${watch}}`;
  const responses = watchFrom(api, 0n);
  await responses.next();
  expect(await scrape(follower)).toMatchObject({
    [`grpc_server_started_total{${watch}}`]: 1,
    [cancelled]: 0,
  });
  await responses.return(undefined);
  await expect.poll(async () => (await scrape(follower))[cancelled]).toBe(1);

  await leader.node.compact({ file: true });
  await expect
    .poll(async () => (await scrape(leader))["etcd_disk_backend_commit_duration_seconds_count"])
    .toBeGreaterThan(0);
  const samples = await scrape(leader);
  const { etcd_mvcc_db_total_size_in_bytes: size = 0 } = samples;
  expect(samples["etcd_mvcc_db_total_size_in_use_in_bytes"]).toSatisfy((used) => used > 0 && used <= size);
  expect(samples["etcd_server_quota_backend_bytes"]).toBeGreaterThan(size);
  expect(samples[`etcd_network_peer_sent_bytes_total{To="${follower.node.id}"}`]).toBeGreaterThan(100);
});

test("etcd's series are absent by default", async () => {
  const cluster = await TestCluster.start(onTestFinished, 1, { overrides: { http: "127.0.0.1:0" } });
  expect(await scrape(cluster.node(1n))).toEqual({});
});
