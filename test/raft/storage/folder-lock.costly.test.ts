// Only one process may use a folder. A second one is refused while the first is alive, even if paused, and takes over as soon as
// the first dies. Uses real processes and both kinds of claims: sockets and files.

import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { readdirSync, rmSync } from "node:fs";
import { mkdir, readdir, readFile, symlink, writeFile } from "node:fs/promises";
import { createConnection, Server, Socket } from "node:net";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { Worker } from "node:worker_threads";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { openMachine } from "../../../src/database/open-machine.js";
import { LmdbRecordStore } from "../../../src/database/state/lmdb-record-store.js";
import { defineDatabase, table } from "../../../src/index.js";
import { FolderLock, findHolder, isClaim, type LockKind } from "../../../src/raft/storage/folder-lock.js";
import { KvStateMachine } from "../../../src/store/kv/kv-state-machine.js";
import { replace, systemError } from "../../cli/surroundings.js";
import { beforeFileOperations } from "../../support/failing-files.js";
import { openFiles } from "../../support/open-files.js";
import { inFolder, temporaryFolder } from "../../support/temporary-folder.js";
import { onPlatform } from "./support.js";

const LOCK_MODULE = new URL("../../../dist/raft/storage/folder-lock.js", import.meta.url).href;
/** Higher than any real process ID. */
const NO_PROCESS = 2 ** 30;
const HOLDER = `
  const { FolderLock } = await import(process.argv[1]);
  Object.defineProperty(process, "platform", { value: process.argv[4] });
  await FolderLock.acquire(process.argv[2], process.argv[3]);
  setInterval(() => {}, 1000);
  process.send("locked");
`;

const STATE_OPENER = `
  const { FolderLock } = await import(process.argv[1]);
  await FolderLock.acquireState(process.argv[2]);
  console.log("locked");
  process.stdin.resume();
`;

/** Resolves with a process that has locked the state, or with undefined if that was refused. */
async function lockStateElsewhere(dir: string): Promise<ChildProcess | undefined> {
  const child = spawn(process.execPath, ["--input-type=module", "-e", STATE_OPENER, LOCK_MODULE, dir]);
  onTestFinished(() => void child.kill("SIGKILL"));
  const locked = once(child.stdout, "data").then(() => child);
  const outcome = await Promise.race([locked, text(child.stderr)]);
  if (typeof outcome !== "string") return outcome;
  expect(outcome).toContain("is in use");
  return undefined;
}

describe.each([
  { state: "the store", open: (dir: string) => KvStateMachine.open({ dir }) },
  { state: "a database", open: (dir: string) => LmdbRecordStore.open(dir) },
])("the state of $state", ({ open }) => {
  test("is open in one process at a time, also through a link", async () => {
    const [dir, link] = [temporaryFolder(), join(temporaryFolder(), "link")];
    await symlink(dir, link, "junction");
    const first = await open(dir);
    expect(await lockStateElsewhere(link)).toBeUndefined();
    await first.close();
    const holder = (await lockStateElsewhere(link)) ?? expect.fail();
    await expect(open(dir)).rejects.toMatchObject({ code: "locked" });
    holder.kill("SIGKILL");
    await once(holder, "exit");
    await (await open(dir)).close();
    expect((await readdir(dir)).filter(isClaim)).toEqual([]);
  });

  test("can be opened again by a process that has not closed it", async () => {
    const dir = temporaryFolder();
    const abandoned = await open(dir);
    onTestFinished(() => abandoned.close());
    await (await open(dir)).close();
    expect(await lockStateElsewhere(dir)).toBeUndefined();
  });

  test("can share its folder with a log", async () => {
    const dir = temporaryFolder();
    const state = await open(dir);
    onTestFinished(() => state.close());
    expect(await findHolder(dir)).toBeUndefined();
    await (await FolderLock.acquire(dir)).release();
    expect(await lockStateElsewhere(dir)).toBeUndefined();
  });

  test("is not left locked by an attempt that has failed", async () => {
    const dir = temporaryFolder();
    for (const name of ["state.mdb", "machine.mdb"]) await writeFile(join(dir, name), "damaged");
    await expect(open(dir)).rejects.toThrow(dir);
    expect((await readdir(dir)).filter(isClaim)).toEqual([]);
  });
});

test("the state of a database stays locked after its file was replaced", async () => {
  const dir = temporaryFolder();
  const former = await LmdbRecordStore.open(dir);
  const rebuilt = await former.rebuild(1n, (async function* () {})());
  await former.close();
  expect(await lockStateElsewhere(dir)).toBeUndefined();
  await rebuilt.close();
  expect(await lockStateElsewhere(dir)).toBeDefined();
});

test("an opener is refused by the draft of a running migration, and leaves it", async () => {
  const dir = temporaryFolder();
  const draft = join(dir, "migration", "draft");
  await mkdir(draft, { recursive: true });
  await lockStateElsewhere(draft);
  const database = defineDatabase({ tables: { names: table<string, boolean>() }, commands: {} });
  await expect(openMachine(database, { dir })).rejects.toMatchObject({ code: "locked" });
  expect(await readdir(dir)).toContain("migration");
});

describe.each<LockKind>(["socket", "file"])("a %s lock", (kind) => {
  test("refuses a second holder in the same process until it is released", async () => {
    const dir = temporaryFolder();
    const lock = await FolderLock.acquire(dir, kind);
    await expect(FolderLock.acquire(dir, kind)).rejects.toMatchObject({
      code: "locked",
      message: expect.stringContaining("this process itself"),
    });
    await lock.release();
    const next = await FolderLock.acquire(dir, kind);
    await next.release();
    expect(await readdir(dir)).toEqual([]);
  });

  test("names this process to a worker thread, which has its own copy of the module", async () => {
    const dir = temporaryFolder();
    const lock = await FolderLock.acquire(dir, kind);
    const program = `const [url, dir, kind] = process.argv.slice(2);
      import(url).then(({ FolderLock }) => FolderLock.acquire(dir, kind));`;
    const worker = new Worker(program, { eval: true, argv: [LOCK_MODULE, dir, kind], execArgv: [] });
    await expect(once(worker, "exit")).rejects.toThrow(
      /this process itself.*another container.*worker thread/,
    );
    await lock.release();
  });

  test("is refused with the holder's process ID, even if the holder is paused", async () => {
    const dir = temporaryFolder();
    const holder = await hold(dir, kind);
    const refusal = { code: "locked", message: expect.stringContaining(`process ${holder.pid}`) };
    await expect(FolderLock.acquire(dir, kind)).rejects.toMatchObject(refusal);
    process.kill(holder.pid, "SIGSTOP");
    await expect(FolderLock.acquire(dir, kind)).rejects.toMatchObject(refusal);
    expect(await readdir(dir)).toHaveLength(1);
  });

  test("is taken over after its holder is killed", async () => {
    const dir = temporaryFolder();
    const holder = await hold(dir, kind);
    await holder.kill();
    const lock = await FolderLock.acquire(dir, kind);
    await lock.release();
    expect(await readdir(dir)).toEqual([]);
  });

  test("is granted to at most one of several concurrent callers", async () => {
    const dir = temporaryFolder();
    for (let round = 0; round < 20; round += 1) {
      const attempts = await Promise.allSettled(
        Array.from({ length: 5 }, () => FolderLock.acquire(dir, kind)),
      );
      const locks = attempts.flatMap((attempt) => (attempt.status === "fulfilled" ? [attempt.value] : []));
      expect(locks.length).toBeLessThanOrEqual(1);
      for (const lock of locks) await lock.release();
      expect(await readdir(dir)).toEqual([]);
    }
  });

  test("has at most one holder when a second caller arrives between any two steps", async () => {
    for (let at = 0, hasArrived = true; hasArrived; at += 1) {
      const dir = temporaryFolder();
      const locks: FolderLock[] = [];
      const acquire = async (): Promise<void> => {
        const lock = await FolderLock.acquire(dir, kind).catch(() => undefined);
        if (lock !== undefined) locks.push(lock);
      };
      let steps = 0;
      hasArrived = false;
      await beforeFileOperations(acquire, () => {
        steps += 1;
        if (hasArrived || steps <= at) return undefined;
        hasArrived = true;
        return acquire();
      });
      expect(locks.length, `before step ${at}`).toBeLessThanOrEqual(1);
      for (const lock of locks) await lock.release();
      expect(readdirSync(dir)).toEqual([]);
    }
  });

  test("is refused if its claim was removed as stale before its socket was listening", async () => {
    const dir = temporaryFolder();
    const removeClaims = (name: string): undefined => {
      if (name === "readdir") for (const claim of readdirSync(dir)) rmSync(join(dir, claim));
    };
    const acquired = beforeFileOperations(() => FolderLock.acquire(dir, kind), removeClaims);
    await expect(acquired).rejects.toMatchObject({ code: "locked" });
  });
});

test("locks a folder in which the mode of a socket cannot be changed", async () => {
  replace(Server.prototype, "listen", () => {
    throw systemError("EINVAL");
  });
  const dir = temporaryFolder();
  const lock = await FolderLock.acquire(dir);
  await expect(FolderLock.acquire(dir)).rejects.toMatchObject({ code: "locked" });
  await lock.release();
});

test("locks a folder whose path is too long for a socket", async () => {
  const dir = join(temporaryFolder(), "x".repeat(120), "y".repeat(120));
  await mkdir(dir, { recursive: true });
  const holder = await hold(dir, "socket");
  await expect(FolderLock.acquire(dir)).rejects.toMatchObject({ code: "locked" });
  await holder.kill();
  await (await FolderLock.acquire(dir)).release();
  expect(await readdir(dir)).toEqual([]);
});

test.skipIf(process.platform !== "linux")(
  "the lock is a socket for any length of the folder's path",
  async () => {
    const parent = temporaryFolder();
    // These lengths are around the limit of a socket address.
    for (let length = 30; length < 85; length += 1) {
      const dir = join(parent, "x".repeat(length));
      await mkdir(dir);
      const lock = await FolderLock.acquire(dir);
      expect(await readdir(dir), dir).toEqual([expect.not.stringMatching(/\.pid$/)]);
      await expect(FolderLock.acquire(dir), dir).rejects.toMatchObject({ code: "locked" });
      await lock.release();
      expect(await readdir(dir), dir).toEqual([]);
    }
  },
);

test.skipIf(process.platform !== "linux").each(["/", "/.", "//"])(
  "a long path that ends with %s refers to the same lock",
  async (ending) => {
    const dir = join(temporaryFolder(), "x".repeat(120));
    await mkdir(dir);
    const lock = await FolderLock.acquire(dir + ending);
    expect(await findHolder(dir)).toMatchObject({ pid: process.pid });
    await lock.release();
    expect(await readdir(dir)).toEqual([]);
  },
);

test("ignores files whose names only resemble a claim", async () => {
  const dir = temporaryFolder();
  const files = [
    "lock-1-0123456789ab.txt",
    "lock-1.sh",
    "lock-2024-01",
    "lock-service.pid",
    "my-lock-1-0123456789ab",
  ];
  for (const name of files) await writeFile(join(dir, name), "mine");
  await (await FolderLock.acquire(dir)).release();
  expect((await readdir(dir)).toSorted()).toEqual(files);
});

test.each([
  { response: "ECONNREFUSED", held: false },
  { response: "ENOENT", held: false },
  { response: "ENOTSOCK", held: false },
  { response: "EAGAIN", held: true },
  { response: "EACCES", held: true },
  { response: "nothing", held: true },
])("a socket that responds with $response counts as live: $held", async ({ response, held }) => {
  const dir = temporaryFolder();
  await writeFile(join(dir, "lock-7-0123456789ab"), "");
  const connect = vi.spyOn(Socket.prototype, "connect").mockImplementation(function (this: Socket) {
    queueMicrotask(() => {
      if (response === "nothing") this.emit("timeout");
      else this.emit("error", Object.assign(new Error(response), { code: response }));
    });
    return this;
  });
  onTestFinished(() => connect.mockRestore());
  expect(await findHolder(dir)).toEqual(held ? { claim: "lock-7-0123456789ab", pid: 7 } : undefined);
  expect(connect.mock.contexts).toMatchObject([{ destroyed: true }]);
});

test("the lock's socket closes incoming connections and survives accept errors", async () => {
  const dir = temporaryFolder();
  const servers: Server[] = [];
  const { listen } = Server.prototype;
  const watched = vi.spyOn(Server.prototype, "listen").mockImplementation(function (this: Server, ...args) {
    servers.push(this);
    return Reflect.apply(listen, this, args);
  });
  onTestFinished(() => watched.mockRestore());
  const lock = await FolderLock.acquire(dir);
  const [claim = ""] = await readdir(dir);
  const client = createConnection({ path: join(dir, claim) }).resume();
  await once(client, "close");
  for (const server of servers) server.emit("error", new Error("too many open files"));
  expect(await findHolder(dir)).toMatchObject({ claim });
  await lock.release();
  expect(servers).toMatchObject([{ listening: false }]);
});

test("falls back to a file if the file system does not support sockets", async () => {
  const dir = temporaryFolder();
  const listen = vi.spyOn(Server.prototype, "listen").mockImplementation(function (this: Server) {
    queueMicrotask(() => this.emit("error", new Error("EOPNOTSUPP: injected failure")));
    return this;
  });
  onTestFinished(() => listen.mockRestore());
  const lock = await FolderLock.acquire(dir);
  expect(await readdir(dir)).toEqual([expect.stringMatching(/\.pid$/)]);
  await expect(FolderLock.acquire(dir)).rejects.toMatchObject({ code: "locked" });
  listen.mockRestore();
  await expect(FolderLock.acquire(dir)).rejects.toMatchObject({ code: "locked" });
  await lock.release();
  expect(await readdir(dir)).toEqual([]);
});

test.skipIf(process.platform === "win32").each([
  { platform: "win32", folder: "short" },
  { platform: "darwin", folder: "x".repeat(120) },
] as const)(
  "on $platform, a lock ends with its holder although the ID is in use again",
  async ({ platform, folder }) => {
    const dir = join(temporaryFolder(), folder);
    await mkdir(dir);
    // Elsewhere than on Windows, the name of a pipe is that of a socket in the working directory.
    inFolder(temporaryFolder());
    const holder = await hold(dir, platform === "win32" ? "file" : "socket", platform);
    const acquire = () => onPlatform(platform, () => FolderLock.acquire(dir));
    await expect(acquire()).rejects.toMatchObject({ code: "locked" });
    await holder.kill();
    const kill = vi.spyOn(process, "kill").mockReturnValue(true);
    const lock = await acquire().finally(() => kill.mockRestore());
    await lock.release();
    expect(await readdir(dir)).toEqual([]);
  },
);

test("a socket whose path is too long to probe counts as live, and the error names it", async () => {
  const dir = join(temporaryFolder(), "x".repeat(120));
  const file = join(dir, `lock-${NO_PROCESS}-0123456789ab`);
  await mkdir(dir);
  await writeFile(file, "");
  vi.stubEnv("TMPDIR", dir);
  onTestFinished(() => void vi.unstubAllEnvs());
  await expect(onPlatform("darwin", () => FolderLock.acquire(dir))).rejects.toMatchObject({
    code: "locked",
    file,
    problem: `the folder is in use by process ${NO_PROCESS}`,
  });
});

test("tolerates the concurrent removal of a stale claim", async () => {
  const dir = temporaryFolder();
  const stale = join(dir, "lock-7-0123456789ab");
  await writeFile(stale, "");
  const lock = await beforeFileOperations(
    () => FolderLock.acquire(dir),
    (name) => void (name === "rm" && rmSync(stale, { force: true })),
  );
  await lock.release();
  expect(await readdir(dir)).toEqual([]);
});

test("a stale claim does not hide a live one, in either order", async () => {
  const dir = temporaryFolder();
  const lock = await FolderLock.acquire(dir);
  for (const pid of [0, 9_999_999_999]) await writeFile(join(dir, `lock-${pid}-0123456789ab`), "");
  expect(await findHolder(dir)).toMatchObject({ pid: process.pid });
  await expect(FolderLock.acquire(dir)).rejects.toMatchObject({ code: "locked" });
  await lock.release();
});

/** A cluster primary that disconnects its worker, which keeps running. */
const CLUSTER = `
  import cluster from "node:cluster";
  const [, , module, dir] = process.argv;
  if (cluster.isPrimary) {
    const worker = cluster.fork();
    worker.once("message", () => worker.disconnect());
    worker.once("disconnect", () => process.send(worker.process.pid));
  } else {
    const { FolderLock } = await import(module);
    await FolderLock.acquire(dir);
    setInterval(() => {}, 1000);
    process.send("locked");
  }
`;

test("a node:cluster worker owns its lock, not the primary", async () => {
  const dir = temporaryFolder();
  const script = join(temporaryFolder(), "cluster.mjs");
  await writeFile(script, CLUSTER);
  const primary = spawn(process.execPath, [script, LOCK_MODULE, dir], {
    stdio: ["ignore", "inherit", "inherit", "ipc"],
  });
  onTestFinished(() => void primary.kill("SIGKILL"));
  const [pid]: unknown[] = await once(primary, "message");
  if (typeof pid !== "number") throw new Error("the primary did not send its worker's process ID");
  onTestFinished(() => void process.kill(pid, "SIGKILL"));
  expect(await findHolder(dir)).toMatchObject({ pid });
});

test.skipIf(process.platform !== "linux")(
  "leaks no descriptor when the lock is released or refused",
  async () => {
    const dir = join(temporaryFolder(), "x".repeat(120));
    await mkdir(dir);
    const lock = await FolderLock.acquire(dir);
    await expect(FolderLock.acquire(dir)).rejects.toMatchObject({ code: "locked" });
    await findHolder(dir);
    expect(openFiles(dir)).toEqual([]);
    await lock.release();
  },
);

describe("a file claim", () => {
  const claimIn = async (dir: string): Promise<object> => {
    const [name = ""] = await readdir(dir);
    const claim: unknown = JSON.parse(await readFile(join(dir, name), "utf8"));
    if (typeof claim !== "object" || claim === null)
      throw new Error("the lock file does not describe a process");
    return claim;
  };
  /** Returns the claim that this process writes. */
  const written = async (): Promise<object> => {
    const dir = temporaryFolder();
    const lock = await FolderLock.acquire(dir, "file");
    const claim = await claimIn(dir);
    await lock.release();
    return claim;
  };
  /** Returns whether the claim keeps others out. `findHolder` and `acquire` must agree. */
  const isHeld = async (claim: string, kind: LockKind): Promise<boolean> => {
    const dir = temporaryFolder();
    await writeFile(join(dir, `lock-${process.pid}-0123456789ab.pid`), claim);
    const holder = await findHolder(dir);
    const fault: unknown = await FolderLock.acquire(dir, kind).then(
      (lock) => lock.release(),
      (error) => error,
    );
    expect(fault).toEqual(holder === undefined ? undefined : expect.objectContaining({ code: "locked" }));
    expect(await readdir(dir)).toHaveLength(holder === undefined ? 0 : 1);
    return holder !== undefined;
  };

  test.each<LockKind>(["socket", "file"])(
    "is stale for a %s lock when any detail of its process differs",
    async (kind) => {
      const claim = await written();
      expect(await isHeld(JSON.stringify(claim), kind)).toBe(true);
      // Process IDs are reused, immediately so in containers. Start times can also repeat after a reboot.
      for (const field of Object.keys(claim)) {
        const other = { ...claim, [field]: field === "pid" ? NO_PROCESS : "another" };
        expect(await isHeld(JSON.stringify(other), kind), field).toBe(false);
      }
    },
  );

  test.skipIf(process.platform !== "linux")(
    "is stale when a later process of the same program and parent reuses its ID",
    async () => {
      const dir = temporaryFolder();
      await hold(dir, "file");
      const claim = await claimIn(dir);
      // When a service restarts after a crash, only the start time tells the two processes apart.
      const { pid } = await hold(temporaryFolder(), "file");
      expect(await isHeld(JSON.stringify(claim), "file")).toBe(true);
      expect(await isHeld(JSON.stringify({ ...claim, pid }), "file")).toBe(false);
    },
  );

  test.skipIf(process.platform !== "linux")(
    "stays live when its process changes its title or uses CPU time",
    async () => {
      const dir = temporaryFolder();
      const lock = await FolderLock.acquire(dir, "file");
      const { title } = process;
      onTestFinished(() => {
        process.title = title;
      });
      process.title = "a) 7 (b";
      const started = process.cpuUsage();
      while (process.cpuUsage(started).user < 50_000);
      await expect(FolderLock.acquire(dir, "file")).rejects.toMatchObject({ code: "locked" });
      await lock.release();
    },
  );

  test("is stale when truncated at any point", async () => {
    const claim = JSON.stringify(await written());
    for (let length = 0; length < claim.length; length += 9)
      expect(await isHeld(claim.slice(0, length), "file"), `${length} bytes`).toBe(false);
  });

  test.each(["null", "7", "{}"])("is stale when it describes no process: %s", async (claim) => {
    expect(await isHeld(claim, "file")).toBe(false);
  });

  test.each([
    { code: "EPERM", held: true },
    { code: "ESRCH", held: false },
  ])("counts as live when probing its process fails with $code: $held", async ({ code, held }) => {
    const claim = JSON.stringify(await written());
    const kill = vi.spyOn(process, "kill").mockImplementation(() => {
      throw Object.assign(new Error(code), { code });
    });
    onTestFinished(() => kill.mockRestore());
    expect(await isHeld(claim, "file")).toBe(held);
  });
});

interface Holder {
  readonly pid: number;
  kill(): Promise<void>;
}

async function hold(dir: string, kind: LockKind, platform = process.platform): Promise<Holder> {
  const child = spawn(
    process.execPath,
    ["--input-type=module", "-e", HOLDER, LOCK_MODULE, dir, kind, platform],
    {
      stdio: ["ignore", "inherit", "inherit", "ipc"],
    },
  );
  const exited = once(child, "exit");
  const kill = async (): Promise<void> => {
    child.kill("SIGKILL");
    await exited;
  };
  onTestFinished(kill);
  await Promise.race([
    once(child, "message"),
    exited.then(() => Promise.reject(new Error("the holder ended"))),
  ]);
  return { pid: child.pid ?? 0, kill };
}
