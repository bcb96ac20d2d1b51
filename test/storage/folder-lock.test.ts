// One process per folder: a second one is refused while the first lives, however the first was stopped or paused, and
// takes over as soon as it is dead. Real processes; both kinds of claims, sockets and files.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { readdirSync, rmSync } from "node:fs";
import { mkdir, readdir, readFile, writeFile } from "node:fs/promises";
import { createConnection, Server, Socket } from "node:net";
import { join } from "node:path";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { FolderLock, findHolder, type LockKind } from "../../src/storage/folder-lock.js";
import { beforeFileOperations } from "../support/failing-files.js";
import { openFiles } from "../support/open-files.js";
import { onPlatform, temporaryFolder } from "./support.js";

const LOCK_MODULE = new URL("../../dist/storage/folder-lock.js", import.meta.url).href;
/** More than any system gives. */
const NO_PROCESS = 2 ** 30;
const HOLDER = `
  const { FolderLock } = await import(process.argv[1]);
  await FolderLock.acquire(process.argv[2], process.argv[3]);
  setInterval(() => {}, 1000);
  process.send("locked");
`;

describe.each<LockKind>(["socket", "file"])("a lock that is a %s", (kind) => {
  test("refuses a second holder in the same process until it is released", async () => {
    const dir = await temporaryFolder();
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

  test("refuses while another process holds it, also one that is stopped, and names it", async () => {
    const dir = await temporaryFolder();
    const holder = await hold(dir, kind);
    const refusal = { code: "locked", message: expect.stringContaining(`process ${holder.pid}`) };
    await expect(FolderLock.acquire(dir, kind)).rejects.toMatchObject(refusal);
    process.kill(holder.pid, "SIGSTOP");
    await expect(FolderLock.acquire(dir, kind)).rejects.toMatchObject(refusal);
    expect(await readdir(dir)).toHaveLength(1);
  });

  test("is taken over when its process was killed", async () => {
    const dir = await temporaryFolder();
    const holder = await hold(dir, kind);
    await holder.kill();
    const lock = await FolderLock.acquire(dir, kind);
    await lock.release();
    expect(await readdir(dir)).toEqual([]);
  });

  test("lets at most one of many who come at once go on", async () => {
    const dir = await temporaryFolder();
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

  test("is had by one at most when another comes between any two steps", async () => {
    for (let at = 0, hasCome = true; hasCome; at += 1) {
      const dir = await temporaryFolder();
      const locks: FolderLock[] = [];
      const acquire = async (): Promise<void> => {
        const lock = await FolderLock.acquire(dir, kind).catch(() => undefined);
        if (lock !== undefined) locks.push(lock);
      };
      let steps = 0;
      hasCome = false;
      await beforeFileOperations(acquire, () => {
        steps += 1;
        if (hasCome || steps <= at) return undefined;
        hasCome = true;
        return acquire();
      });
      expect(locks.length, `before step ${at}`).toBeLessThanOrEqual(1);
      for (const lock of locks) await lock.release();
      expect(readdirSync(dir)).toEqual([]);
    }
  });

  test("is not had by a process whose claim was taken for stale before its socket was listening", async () => {
    const dir = await temporaryFolder();
    const removeClaims = (name: string): undefined => {
      if (name === "readdir") for (const claim of readdirSync(dir)) rmSync(join(dir, claim));
    };
    const acquired = beforeFileOperations(() => FolderLock.acquire(dir, kind), removeClaims);
    await expect(acquired).rejects.toMatchObject({ code: "locked" });
  });
});

test("works in a folder whose path is too long for a socket", async () => {
  const dir = join(await temporaryFolder(), "x".repeat(120), "y".repeat(120));
  await mkdir(dir, { recursive: true });
  const holder = await hold(dir, "socket");
  await expect(FolderLock.acquire(dir)).rejects.toMatchObject({ code: "locked" });
  await holder.kill();
  await (await FolderLock.acquire(dir)).release();
  expect(await readdir(dir)).toEqual([]);
});

test.skipIf(process.platform !== "linux")("is a socket however long the path of the folder is", async () => {
  const parent = await temporaryFolder();
  // Around the longest that fits into the address of one.
  for (let length = 30; length < 85; length += 1) {
    const dir = join(parent, "x".repeat(length));
    await mkdir(dir);
    const lock = await FolderLock.acquire(dir);
    expect(await readdir(dir), dir).toEqual([expect.not.stringMatching(/\.pid$/)]);
    await expect(FolderLock.acquire(dir), dir).rejects.toMatchObject({ code: "locked" });
    await lock.release();
    expect(await readdir(dir), dir).toEqual([]);
  }
});

test.skipIf(process.platform !== "linux").each(["/", "/.", "//"])(
  "is the same lock for a long path that ends with %s",
  async (ending) => {
    const dir = join(await temporaryFolder(), "x".repeat(120));
    await mkdir(dir);
    const lock = await FolderLock.acquire(dir + ending);
    expect(await findHolder(dir)).toMatchObject({ pid: process.pid });
    await lock.release();
    expect(await readdir(dir)).toEqual([]);
  },
);

test("leaves alone what only has a name like that of a claim", async () => {
  const dir = await temporaryFolder();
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
  { answer: "ECONNREFUSED", held: false },
  { answer: "ENOENT", held: false },
  { answer: "ENOTSOCK", held: false },
  { answer: "EAGAIN", held: true },
  { answer: "EACCES", held: true },
  { answer: "nothing", held: true },
])("a socket that answers with $answer is taken for a living one: $held", async ({ answer, held }) => {
  const dir = await temporaryFolder();
  await writeFile(join(dir, "lock-7-0123456789ab"), "");
  const connect = vi.spyOn(Socket.prototype, "connect").mockImplementation(function (this: Socket) {
    queueMicrotask(() => {
      if (answer === "nothing") this.emit("timeout");
      else this.emit("error", Object.assign(new Error(answer), { code: answer }));
    });
    return this;
  });
  onTestFinished(() => connect.mockRestore());
  expect(await findHolder(dir)).toEqual(held ? { claim: "lock-7-0123456789ab", pid: 7 } : undefined);
  expect(connect.mock.contexts).toMatchObject([{ destroyed: true }]);
});

test("a socket lets go of whoever connects, and outlives what the system cannot accept", async () => {
  const dir = await temporaryFolder();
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

test("is a file where the file system has no sockets", async () => {
  const dir = await temporaryFolder();
  const listen = vi.spyOn(Server.prototype, "listen").mockImplementation(function (this: Server) {
    queueMicrotask(() => this.emit("error", new Error("EOPNOTSUPP: as the test wants it")));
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

test.each([
  { platform: "win32", folder: "short" },
  { platform: "darwin", folder: "x".repeat(120) },
] as const)("is a file where $platform has no socket for the folder", async ({ platform, folder }) => {
  const dir = join(await temporaryFolder(), folder);
  await mkdir(dir);
  const lock = await onPlatform(platform, () => FolderLock.acquire(dir));
  expect(await readdir(dir)).toEqual([expect.stringMatching(/\.pid$/)]);
  await lock.release();
});

test("a socket whose path is too long to ask it is taken for a living one, and named", async () => {
  const dir = join(await temporaryFolder(), "x".repeat(120));
  const file = join(dir, `lock-${NO_PROCESS}-0123456789ab`);
  await mkdir(dir);
  await writeFile(file, "");
  await expect(onPlatform("darwin", () => FolderLock.acquire(dir))).rejects.toMatchObject({
    code: "locked",
    file,
    problem: `the folder is in use by process ${NO_PROCESS}`,
  });
});

test("a stale claim may be removed by another who has come at the same time", async () => {
  const dir = await temporaryFolder();
  const stale = join(dir, "lock-7-0123456789ab");
  await writeFile(stale, "");
  const lock = await beforeFileOperations(
    () => FolderLock.acquire(dir),
    (name) => void (name === "rm" && rmSync(stale, { force: true })),
  );
  await lock.release();
  expect(await readdir(dir)).toEqual([]);
});

test("a stale claim does not hide a living one, whichever comes first", async () => {
  const dir = await temporaryFolder();
  const lock = await FolderLock.acquire(dir);
  for (const pid of [0, 9_999_999_999]) await writeFile(join(dir, `lock-${pid}-0123456789ab`), "");
  expect(await findHolder(dir)).toMatchObject({ pid: process.pid });
  await expect(FolderLock.acquire(dir)).rejects.toMatchObject({ code: "locked" });
  await lock.release();
});

/** Lets go of its worker, which goes on. */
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

test("is the worker's own where processes share their sockets", async () => {
  const dir = await temporaryFolder();
  const script = join(await temporaryFolder(), "cluster.mjs");
  await writeFile(script, CLUSTER);
  const primary = spawn(process.execPath, [script, LOCK_MODULE, dir], {
    stdio: ["ignore", "inherit", "inherit", "ipc"],
  });
  onTestFinished(() => void primary.kill("SIGKILL"));
  const [pid]: unknown[] = await once(primary, "message");
  if (typeof pid !== "number") throw new Error("it names its worker");
  onTestFinished(() => void process.kill(pid, "SIGKILL"));
  expect(await findHolder(dir)).toMatchObject({ pid });
});

test.skipIf(process.platform !== "linux")("costs no descriptor once it is released or refused", async () => {
  const dir = join(await temporaryFolder(), "x".repeat(120));
  await mkdir(dir);
  const lock = await FolderLock.acquire(dir);
  await expect(FolderLock.acquire(dir)).rejects.toMatchObject({ code: "locked" });
  await findHolder(dir);
  expect(openFiles(dir)).toEqual([]);
  await lock.release();
});

describe("a claim that is a file", () => {
  const claimIn = async (dir: string): Promise<object> => {
    const [name = ""] = await readdir(dir);
    const claim: unknown = JSON.parse(await readFile(join(dir, name), "utf8"));
    if (typeof claim !== "object" || claim === null) throw new Error("it describes a process");
    return claim;
  };
  /** As this process writes it. */
  const written = async (): Promise<object> => {
    const dir = await temporaryFolder();
    const lock = await FolderLock.acquire(dir, "file");
    const claim = await claimIn(dir);
    await lock.release();
    return claim;
  };
  /** Whether it keeps others out: who asks and who tries must hear the same. */
  const isHeld = async (claim: string, kind: LockKind): Promise<boolean> => {
    const dir = await temporaryFolder();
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
    "is dead when its process is another by now: for a %s",
    async (kind) => {
      const claim = await written();
      expect(await isHeld(JSON.stringify(claim), kind)).toBe(true);
      // Process ids are used again, at once in containers; and after a start of the machine so are start times.
      for (const field of Object.keys(claim)) {
        const other = { ...claim, [field]: field === "pid" ? NO_PROCESS : "another" };
        expect(await isHeld(JSON.stringify(other), kind), field).toBe(false);
      }
    },
  );

  test.skipIf(process.platform !== "linux")(
    "is dead when its id belongs to a later process, of the same program and parent",
    async () => {
      const dir = await temporaryFolder();
      await hold(dir, "file");
      const claim = await claimIn(dir);
      // As when a service is started again after a crash: only the start time tells the two apart.
      const { pid } = await hold(await temporaryFolder(), "file");
      expect(await isHeld(JSON.stringify(claim), "file")).toBe(true);
      expect(await isHeld(JSON.stringify({ ...claim, pid }), "file")).toBe(false);
    },
  );

  test.skipIf(process.platform !== "linux")(
    "is believed whatever its process calls itself by now, and whatever it has done",
    async () => {
      const dir = await temporaryFolder();
      const lock = await FolderLock.acquire(dir, "file");
      const { title } = process;
      onTestFinished(() => {
        process.title = title;
      });
      process.title = "a) 7 (b";
      const begun = process.cpuUsage();
      while (process.cpuUsage(begun).user < 50_000);
      await expect(FolderLock.acquire(dir, "file")).rejects.toMatchObject({ code: "locked" });
      await lock.release();
    },
  );

  test("is dead when it was cut off while it was written, wherever", async () => {
    const claim = JSON.stringify(await written());
    for (let length = 0; length < claim.length; length += 9)
      expect(await isHeld(claim.slice(0, length), "file"), `${length} bytes`).toBe(false);
  });

  test.each(["null", "7", "{}"])("is dead when it describes no process: %s", async (claim) => {
    expect(await isHeld(claim, "file")).toBe(false);
  });

  test.each([
    { code: "EPERM", held: true },
    { code: "ESRCH", held: false },
  ])("is believed when the system answers $code: $held", async ({ code, held }) => {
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

async function hold(dir: string, kind: LockKind): Promise<Holder> {
  const child = spawn(process.execPath, ["--input-type=module", "-e", HOLDER, LOCK_MODULE, dir, kind], {
    stdio: ["ignore", "inherit", "inherit", "ipc"],
  });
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
