// Tests the console's cluster operations against fake services.

import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { Code, ConnectError, type ConnectRouter, type ServiceImpl } from "@connectrpc/connect";
import { expect, test, vi } from "vitest";
import { BackupFile } from "../../../../src/admin/backup/file/backup-file.js";
import { AccessService } from "../../../../src/gen/raftnode/access_pb.js";
import { RaftAdminService } from "../../../../src/gen/raftnode/admin_pb.js";
import { RaftMetricsService, Role } from "../../../../src/gen/raftnode/metrics_pb.js";
import { toConnectError } from "../../../../src/protocol/connect-errors.js";
import { RaftNodeError } from "../../../../src/raft/runtime/errors.js";
import { newBackup } from "../../../admin/backup/backup-files.js";
import { openConsole, openPage } from "../support/console-page.js";
import { all } from "../support/dom.js";

interface Member {
  readonly id: bigint;
  readonly address: string;
  readonly learner: boolean;
}

const voter = (id: bigint): Member => ({ id, address: `h:${id}`, learner: false });

function refusal(message: string): ConnectError {
  const noLeaderHint = { leaderId: undefined, leaderAddress: undefined };
  return toConnectError(new RaftNodeError("membershipRefused", message), "write", noLeaderHint);
}

/** A fake group that enforces the membership rules but has no log. */
class Group {
  members: readonly Member[] = [1n, 2n, 3n].map(voter);
  leaderId = 1n;
  /** How many more promotions are refused because the learner has not caught up. */
  lag = 1;
  readonly done: string[] = [];
  /** The call before or after which the connection breaks. */
  cut: { readonly call: number; readonly isDone: boolean } | undefined;
  /** The lowest number of voters so far. */
  least = 3;

  readonly #admin: Partial<ServiceImpl<typeof RaftAdminService>> = {
    addLearner: ({ nodeId: id, address }) =>
      this.#change(`add ${id}`, () => [...this.members, { id, address, learner: true }]),
    promoteLearner: ({ nodeId, force }) => {
      if (this.lag > 0 && !force) {
        this.lag -= 1;
        throw refusal("it lags");
      }
      return this.#change(`promote ${nodeId}`, () =>
        this.members.map((member) => (member.id === nodeId ? { ...member, learner: false } : member)),
      );
    },
    removeNode: ({ nodeId }) => {
      if (nodeId === this.leaderId) throw refusal("it leads");
      if (this.members.every(({ id }) => id !== nodeId)) return {};
      return this.#change(`remove ${nodeId}`, () => this.members.filter(({ id }) => id !== nodeId));
    },
    changeMembership: ({ members }) =>
      this.#change(`set ${members.map(({ id }) => id)}`, () =>
        members.map(({ id, address, learner }) => ({ id, address, learner })),
      ),
    transferLeader: ({ nodeId }) => {
      this.#change(`transfer ${nodeId}`, () => {
        this.leaderId = nodeId || 1n;
        return this.members;
      });
      return { leaderId: this.leaderId };
    },
    compact: ({ file }) => ({ firstIndex: 41n, fileBytes: file ? 2_048n : 4_096n, freeBytes: 1_024n }),
    logLevel: ({ level }) => {
      if (level === "error") throw new ConnectError("it knows no such level", Code.InvalidArgument);
      return { level: level || "info", levels: ["info", "debug", "error"] };
    },
  };

  readonly routes = (router: ConnectRouter): void => {
    router.service(RaftAdminService, this.#admin);
    router.service(AccessService, { whoAmI: () => ({ roles: ["admin"] }) });
    router.service(RaftMetricsService, {
      leader: () => ({ leaderId: this.leaderId }),
      cluster: () => ({
        id: 1n,
        nodes: this.members.map(({ id, address }) => {
          const role = id === this.leaderId ? Role.LEADER : Role.FOLLOWER;
          const membership = { members: [...this.members], index: 1n };
          return { id, address, metrics: { id, role, leaderId: this.leaderId, membership } };
        }),
      }),
    });
  };

  #change(what: string, next: () => readonly Member[]) {
    const cut = this.cut?.call === this.done.length ? this.cut : undefined;
    if (cut?.isDone === false) throw new ConnectError("cut off", Code.Unavailable);
    this.members = next();
    this.done.push(what);
    this.least = Math.min(this.least, this.members.filter(({ learner }) => !learner).length);
    if (cut !== undefined) throw new ConnectError("cut off", Code.Unavailable);
    return { membership: { members: [...this.members], index: 1n } };
  }
}

test.each([
  ["a follower", 1n, "h:4", ["add 4", "promote 4", "remove 3"], 3],
  ["the leader", 3n, "h:4", ["add 4", "promote 4", "transfer 0", "remove 3"], 3],
  ["a member whose address the new node reuses", 1n, "h:3", ["set 1,2,4", "promote 4"], 2],
] as const)("replacing %s can be interrupted at any step and run again", async (...given) => {
  const [, leaderId, address, steps, least] = given;
  const group = new Group();
  await openPage(group.routes);
  const { replaceMember } = await import("../../../../src/web/console/operate/member-dialogs.js");
  const context = { signal: new AbortController().signal, report: () => {} };
  const replace = async (id = 4n, to: string = address) => {
    await replaceMember(3n, { id, address: to }, context);
  };
  const begin = () => {
    Object.assign(group, { members: [1n, 2n, 3n].map(voter), leaderId, lag: 0, least: 3, cut: undefined });
    group.done.length = 0;
  };
  begin();
  await expect(replace(3n)).rejects.toThrow("cannot be replaced by itself");
  await expect(replace(2n)).rejects.toThrow("is already a member");
  expect(group.done).toEqual([]);
  for (const call of steps.keys()) {
    for (const isDone of [false, true]) {
      begin();
      group.cut = { call, isDone };
      await expect(replace()).rejects.toThrow("cut off");
      group.cut = undefined;
      await replace();
      expect([group.done, group.least]).toEqual([steps, least]);
      expect(group.members).toEqual([voter(1n), voter(2n), { id: 4n, address, learner: false }]);
    }
  }
});

test("replacing a member reports its progress", async () => {
  const group = new Group();
  const page = await openPage(group.routes);
  const { replaceMember } = await import("../../../../src/web/console/operate/member-dialogs.js");
  const reports: string[] = [];
  const context = { signal: new AbortController().signal, report: (step: string) => void reports.push(step) };
  const done = replaceMember(3n, { id: 4n, address: "h:4" }, context);
  await page.wait(1_000);
  await done;
  expect(reports).toEqual([
    "Node 4 is added as a learner at h:4.",
    "Node 4 is added, and does not vote yet. It lags.",
    "Node 4 has caught up and is a voter.",
    "Node 3 is removed: stop it, and never start it again.",
  ]);
});

test("adds, force-promotes and removes members", async () => {
  const group = new Group();
  const page = await openConsole(group.routes, "#/operate");
  await page.press("Add a node");
  await page.enter("Node ID", "4");
  await page.enter("Address", "h:4");
  await page.press("Add", "dialog");
  await page.says("Node 4 is a learner.");
  group.lag = 2;
  await page.press("Promote");
  await page.press("Promote", "dialog");
  await page.says("It lags.");
  expect(page.text()).toContain("Promote it even if it lags");
  await page.press("Promote", "dialog");
  await page.until(() => group.lag === 0 || undefined);
  group.lag = 1;
  await page.says("It lags.");
  all("dialog input")[0]?.click();
  await page.press("Promote", "dialog");
  await page.says("Node 4 is now a voter.");
  await page.press("Transfer");
  await page.enter("To", "4");
  await page.press("Transfer", "dialog");
  await page.says("Leadership was transferred to node 4.");
  await page.press("Compact");
  await page.press("Compact", "dialog");
  await page.says("The log begins with entry 41. Its file has 4 KiB, of which 1 KiB are free");
  await page.enter("Log level", "debug");
  await page.says("This node logs at level debug");
  await page.enter("Log level", "error");
  await page.says("It knows no such level.");
  // The field shows the current level, not the requested one.
  await page.until(() => all("select")[0]?.value === "info" || undefined);
  expect(group.done).toEqual(["add 4", "promote 4", "transfer 4"]);

  // "Stop waiting" cancels the call.
  page.intercept((method, respond) => (method === "RemoveNode" ? new Promise(() => {}) : respond()));
  await page.press("Remove");
  await page.press("Remove", "dialog");
  await page.says("Working …");
  await page.press("Stop waiting");
  await page.until(() => all("dialog").length === 0 || undefined);
});

test("a backup matches the CLI's file, and fails if a byte is missing or wrong", async () => {
  const { folder, file } = await newBackup();
  const backup = await BackupFile.open(file);
  await backup.close();
  const { info } = backup;
  const body = readFileSync(file).subarray(0, Number(info.sizeBytes));
  let sent = [body.subarray(0, 70), body.subarray(70)];
  await openPage((router) => {
    router.service(RaftAdminService, {
      downloadSnapshot: async function* ({ take, linearizable }) {
        if (!take || !linearizable) throw new Error("expected a request for a new, linearizable snapshot");
        yield { part: { case: "snapshot", value: info } };
        for (const data of sent) yield { part: { case: "chunk", value: { data } } };
      },
    });
  });
  const { takeBackup } = await import("../../../../src/web/console/operate/backup.js");
  const reports: string[] = [];
  const take = () => takeBackup(new AbortController().signal, (step) => reports.push(step));
  const { name, parts } = await take();
  const saved = join(folder, "saved");
  writeFileSync(saved, Buffer.concat(parts));
  expect([name, readFileSync(saved)]).toEqual([`old-${info.index}.backup`, readFileSync(file)]);
  expect(reports).toEqual([
    "The node is writing a copy of the state …",
    `70 B of ${body.length} B`,
    `${body.length} B of ${body.length} B`,
  ]);
  const wrong = Buffer.from(body);
  wrong[60] = (wrong[60] ?? 0) ^ 1;
  for (sent of [[body.subarray(1)], [wrong], [body, body.subarray(0, 1)], []]) {
    await expect(take()).rejects.toThrow("incomplete");
  }
});

test.each([
  ["never starts", [], 600_000, "The node is writing a copy of the state …", "10 min"],
  ["stalls", [new Uint8Array(70)], 60_000, "70 B of 0 B", "1 min"],
] as const)("a backup that %s times out", async (_, sent, patienceMs, step, silence) => {
  const page = await openPage((router) => {
    router.service(RaftAdminService, {
      downloadSnapshot: async function* (_request, { signal }) {
        for (const data of sent) yield { part: { case: "chunk", value: { data } } };
        await new Promise((resolve) => signal.addEventListener("abort", resolve));
      },
    });
  });
  const { takeBackup } = await import("../../../../src/web/console/operate/backup.js");
  const reports: string[] = [];
  let failure: unknown;
  takeBackup(new AbortController().signal, (report) => reports.push(report)).catch((error: unknown) => {
    failure = error;
  });
  await page.until(() => reports.at(-1) === step || undefined);
  await vi.advanceTimersByTimeAsync(patienceMs);
  const error = await page.until(() => failure);
  expect(error).toMatchObject({ rawMessage: `the node has sent nothing for ${silence}` });
});

test("refuses a node ID that is too large, and says when the outcome of a change is unknown", async () => {
  const group = new Group();
  group.cut = { call: 0, isDone: true };
  const page = await openConsole(group.routes, "#/operate");
  await page.press("Add a node");
  await page.enter("Node ID", "9".repeat(20));
  await page.enter("Address", "h:4");
  await page.press("Add", "dialog");
  await page.says("A node ID is at most 18446744073709551615: choose a smaller one.");
  expect(page.text()).not.toContain("unknown");
  await page.enter("Node ID", "4");
  await page.press("Add", "dialog");
  await page.says("Cut off. The outcome is unknown");
});
