// A program written for etcd, using the etcd3 client with its defaults, keeps working when the leader's process is killed.

import { join } from "node:path";
import { Etcd3, EtcdLockFailedError } from "etcd3";
import { expect, onTestFailed, onTestFinished, test } from "vitest";
import { temporaryFolder } from "../support/temporary-folder.js";
import { clusterPorts, pidOfNode, processGone, start } from "./support.js";

/** Starts an operation, waits until the leader is killed, and then continues it. */
type Scenario = (connect: () => Etcd3, killed: () => Promise<void>) => Promise<void>;

const SCENARIOS: Readonly<Record<string, Scenario>> = {
  async "get and put"(connect, killed) {
    const etcd = connect();
    await etcd.put("keys/old").value("1");
    await killed();
    await etcd.put("keys/new").value("2");
    expect(await etcd.getAll().prefix("keys/").strings()).toEqual({ "keys/old": "1", "keys/new": "2" });
  },

  async transactions(connect, killed) {
    const etcd = connect();
    const create = async () => {
      const absent = etcd.if("once", "Create", "==", 0);
      return (await absent.then(etcd.put("once").value("me")).commit()).succeeded;
    };
    expect(await create()).toBe(true);
    await killed();
    expect(await create()).toBe(false);
    const increment = () =>
      etcd
        .stm()
        .transact(
          async (tx) => void (await tx.put("count").value(1 + ((await tx.get("count").number()) ?? 0))),
        );
    await Promise.all([increment(), increment()]);
    expect(await etcd.get("count").number()).toBe(2);
  },

  async watches(connect, killed) {
    const etcd = connect();
    const watcher = await etcd.watch().prefix("watched/").create();
    const seen = new Set<string>();
    const all = new Promise<void>((resolve, reject) => {
      watcher.on("error", reject);
      watcher.on("put", ({ value }) => {
        seen.add(value.toString());
        if (value.toString() === "9") resolve();
      });
    });
    const write = async (value: number) => void (await etcd.put("watched/key").value(value));
    for (let value = 0; value < 5; value += 1) await write(value);
    // The sixth write is in flight when the leader dies. The client retries it, so it may be seen twice.
    await Promise.all([write(5), killed()]);
    for (let value = 6; value < 10; value += 1) await write(value);
    await all;
    await watcher.cancel();
    expect([...seen].join("")).toBe("0123456789");
  },

  async leases(connect, killed) {
    const etcd = connect();
    const lease = etcd.lease(15);
    const lost = new Promise<never>((_, reject) => lease.on("lost", reject));
    await lease.put("leased").value("here");
    await killed();
    await Promise.race([lost, new Promise((resolve) => lease.on("keepaliveSucceeded", resolve))]);
    expect(await etcd.get("leased").string()).toBe("here");
    await lease.revoke();
    expect(await etcd.get("leased").string()).toBeNull();
  },

  async locks(connect, killed) {
    const [holder, other] = [connect(), connect()];
    const lock = await holder.lock("job").acquire();
    await killed();
    await expect(other.lock("job").acquire()).rejects.toThrow(EtcdLockFailedError);
    await lock.release();
    await other.lock("job").do(async () => expect(await other.get("job").exists()).toBe(true));
  },

  async elections(connect, killed) {
    const [first, second] = [connect().election("boss"), connect().election("boss")];
    const leading = await first.campaign("A").wait();
    const waiting = second.campaign("nobody yet");
    const won = waiting.wait();
    // Resolves once the candidate's key exists. If etcd3 has to retry that write, it waits for itself, with any server.
    await waiting.proclaim("B");
    const observer = await second.observe();
    const succeeded = new Promise<void>((resolve, reject) => {
      observer.on("error", reject);
      observer.on("change", (name) => name === "B" && resolve());
    });
    await killed();
    expect(await second.leader()).toBe("A");
    await leading.resign();
    await Promise.all([won, succeeded]);
    await observer.cancel();
    await waiting.resign();
  },
};

test("etcd3 operations continue after the leader is killed", async () => {
  const folder = join(temporaryFolder(), "data");
  const { port, httpPort } = await clusterPorts();
  const ports = ["--port", String(port), "--http-port", String(httpPort)];
  await start(["cluster", "--data", folder, ...ports]).says(/Ctrl-C stops/);
  const connect = () => {
    const etcd = new Etcd3({ hosts: [0, 1, 2].map((more) => `http://127.0.0.1:${port + more}`) });
    onTestFinished(() => etcd.close());
    return etcd;
  };
  const { leader } = await connect().maintenance.status();
  let busy = Object.keys(SCENARIOS).length;
  let kill = () => {};
  const dead = new Promise<void>((resolve) => {
    kill = () => {
      const pid = pidOfNode(folder, Number(leader));
      process.kill(pid, "SIGKILL");
      // etcd3 makes four attempts. Two could go to the dead node, and two be forwarded to it by nodes that have not noticed yet.
      resolve(processGone(pid));
    };
  });
  const killed = () => {
    busy -= 1;
    if (busy === 0) kill();
    return dead;
  };
  const unfinished = new Set(Object.keys(SCENARIOS));
  onTestFailed(() => console.error(`not finished: ${[...unfinished].join(", ")}; before the kill: ${busy}`));
  await Promise.all(
    Object.entries(SCENARIOS).map(async ([name, scenario]) => {
      await scenario(connect, killed);
      unfinished.delete(name);
    }),
  );
});
