// Checks Kubernetes' requirements of its store, through its API. The checks run in order on one cluster.

import assert from "node:assert/strict";
import { leaderOf, type Server } from "../../../bench/placement/nodes.js";
import { type ApiServer, type Resource, waitUntil } from "./api-server.js";

export type Check = (api: ApiServer, nodes: readonly Server[]) => Promise<void>;

const EVENTS = "/api/v1/namespaces/default/events";

/** Returns the path of the ConfigMaps in a new namespace. */
async function newCollection(api: ApiServer, name: string): Promise<string> {
  await api.call("POST", "/api/v1/namespaces", { metadata: { name } });
  return `/api/v1/namespaces/${name}/configmaps`;
}

function resource(name: string, value = ""): Resource {
  return { metadata: { name }, data: { value } };
}

function namesOf(resources: readonly Resource[] = []): readonly (string | undefined)[] {
  return resources.map(({ metadata }) => metadata.name);
}

export const CHECKS: Readonly<Record<string, Check>> = {
  "an update from a stale version conflicts": async (api) => {
    const maps = await newCollection(api, "conflicts");
    const created = await api.call("POST", maps, resource("one"));
    await api.call("PUT", `${maps}/one`, { ...created, data: { value: "first" } });
    assert.equal(await api.statusOf("PUT", `${maps}/one`, { ...created, data: { value: "second" } }), 409);
  },

  "a list stays at its version until that is compacted": async (api) => {
    const maps = await newCollection(api, "versions");
    const names = ["a", "b", "c", "d"];
    for (const name of names) await api.call("POST", maps, resource(name));
    const first = await api.call("GET", `${maps}?limit=2`);
    await api.call("DELETE", `${maps}/d`);
    const rest = await api.call("GET", `${maps}?limit=2&continue=${first.metadata.continue}`);
    assert.deepEqual([...namesOf(first.items), ...namesOf(rest.items)], names);
    const exact = `${maps}?resourceVersionMatch=Exact&resourceVersion=${first.metadata.resourceVersion}`;
    assert.deepEqual(namesOf((await api.call("GET", exact)).items), names);
    await waitUntil("the version is compacted", async () => (await api.statusOf("GET", exact)) === 410);
  },

  "a large Event expires with its lease": async (api) => {
    const events = await api.watch(EVENTS);
    const involvedObject = { kind: "Pod", namespace: "default", name: "pod" };
    await api.call("POST", EVENTS, {
      metadata: { name: "large" },
      involvedObject,
      message: "e".repeat(50_000),
    });
    await waitUntil("the Event is deleted", () =>
      events.some(({ type, object }) => type === "DELETED" && object.metadata.name === "large"),
    );
  },

  "a watch delivers every write once while nodes fail": async (api, nodes) => {
    const maps = await newCollection(api, "failures");
    const events = await api.watch(maps);
    const acknowledged: string[] = [];
    let attempts = 0;
    const writeSome = async (): Promise<void> => {
      const target = acknowledged.length + 3;
      await waitUntil("writes succeed", async () => {
        attempts += 1;
        const name = `map-${attempts}`;
        if ((await api.statusOf("POST", maps, resource(name))) === 201) acknowledged.push(name);
        return acknowledged.length === target;
      });
    };
    const leader = await leaderOf(nodes);
    leader.kill("SIGKILL");
    await writeSome();
    await leader.start();
    for (const node of nodes) await Promise.all([node.stop().then(() => node.start()), writeSome()]);
    const stored = namesOf((await api.call("GET", maps)).items);
    assert.deepEqual(
      acknowledged.filter((name) => !stored.includes(name)),
      [],
    );
    await waitUntil("the watch has caught up", () => events.length >= stored.length);
    assert.deepEqual(namesOf(events.map(({ object }) => object)).toSorted(), stored.toSorted());
  },

  "the server restarts with 80 MiB of full-size ConfigMaps": async (api) => {
    const maps = await newCollection(api, "large");
    const value = "v".repeat(1024 * 1024 - "value".length);
    for (let at = 0; at < 80; at += 1) await api.call("POST", maps, resource(`map-${at}`, value));
    await api.kill();
    await api.start();
    assert.equal((await api.call("GET", maps)).items?.length, 80);
  },
};
