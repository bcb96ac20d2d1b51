// The messages of errors whose code does not tell their cause.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { create } from "@bufbuild/protobuf";
import { Code } from "@connectrpc/connect";
import { expect, expectTypeOf, onTestFinished, test } from "vitest";
import { z } from "zod";
import { toCommandError } from "../../../src/cli/client-session.js";
import { ExitStatus } from "../../../src/cli/exit-status.js";
import { clusterBody } from "../../../src/cli/table/export/export-table.js";
import { PlacementError } from "../../../src/client/error.js";
import { connectDatabase } from "../../../src/client.js";
import { SnapshotInfoSchema } from "../../../src/gen/raftnode/admin_pb.js";
import type { ExposeConfig } from "../../../src/index.js";
import { createToken, tokenLines } from "../../../src/server/services/access/access-tokens.js";
import { fakeClient, LEADER } from "../../admin/backup/fake-client.js";
import { runInProcess } from "../../cli/recorded-output.js";
import { failureOf } from "../../support/failure.js";
import { collect } from "../../support/iteration.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { connectShop, PATIENT, type shop, startShop } from "./shop.js";

const TEA = { item: "tea", count: 1 };

test.each<[string, (token: string) => unknown, string]>([
  ["an async token function", (token) => async () => token, "probably from an async function"],
  [
    "an async token function that fails",
    () => () => Promise.reject(new Error("no token")),
    "probably from an async function",
  ],
  ["a token that ends with a line break", (token) => `${token}\n`, "the line break at the end of its file"],
])("%s is named as the cause", async (_, optionOf, cause) => {
  const created = createToken("client", ["client"]);
  const tokensFile = join(temporaryFolder(), "tokens.toml");
  writeFileSync(tokensFile, tokenLines(created).join("\n"));
  const { address } = await startShop({ access: { tokensFile } });
  const db = connectShop([address], Object({ token: optionOf(created.token) }));
  await expect(db.commands.add(TEA)).rejects.toMatchObject({
    code: Code.Unauthenticated,
    message: expect.stringContaining(cause),
  });
});

test("a node without free connections is not taken for one that is down", async () => {
  const { db, address } = await startShop({ transportLimits: { maxConnections: 1 } });
  await db.commands.add(TEA);
  const message = () => connectShop([address], { deadlineMs: 1_000 }).commands.add(TEA).catch(String);
  await expect.poll(message).toContain("clients were never closed");
  const stdout = (await runInProcess("doctor", "-e", address)).lines.join("\n");
  expect(stdout).toContain("restart the programs that hold the connections");
  expect(stdout).not.toContain("start a node there");
});

test.each(["connectionLost", "unreachable"])(
  "an export whose leader is lost says so (%s)",
  async (reason) => {
    const parts = (): never => {
      throw new PlacementError("the session has ended", reason, "notApplied", LEADER, undefined);
    };
    const { client } = fakeClient({ info: create(SnapshotInfoSchema), body: Buffer.of() }, { parts });
    const error = await failureOf(collect(clusterBody(client, PATIENT)(undefined)));
    expect(toCommandError(error)).toMatchObject({
      exitStatus: ExitStatus.unavailable,
      reason,
      message: expect.stringContaining(`probably because the leader at ${LEADER} has stopped`),
    });
  },
);

test("with the type of expose, a query takes the input of a schema that transforms", async () => {
  const expose = {
    queries: { count: { input: z.object({ name: z.string() }).transform(({ name }) => name) }, note: {} },
  } satisfies ExposeConfig<typeof shop>;
  const { replica, address } = await startShop({ expose });
  await replica.commands.add(TEA);
  const db = connectDatabase<typeof shop, typeof expose>({ endpoints: [address], ...PATIENT });
  onTestFinished(() => db.close());
  expectTypeOf(db.queries.count).parameter(0).toEqualTypeOf<{ name: string }>();
  expectTypeOf(db.queries.count).returns.toEqualTypeOf<Promise<number | undefined>>();
  expectTypeOf(db.queries.note).toEqualTypeOf(replica.queries.note);
  expect(await db.queries.count({ name: "tea" })).toBe(1);
});
