// `call` against a real node: its output and its exit statuses.

import { expect, test } from "vitest";
import { startShop } from "../../database/client/shop.js";
import { freePorts } from "../../support/ports.js";
import { runInProcess } from "../recorded-output.js";

const TEA = '{"item":"tea","count":2}';

function call(address: string, ...args: string[]) {
  return runInProcess("call", "-e", address, "--deadline-ms", "60000", ...args);
}

test("call prints the results of commands and queries, and its exit status tells the failures apart", async () => {
  const { address } = await startShop();
  const cases: readonly (readonly [args: string[], status: number, output: string | RegExp])[] = [
    [["add", TEA, "--idempotency-key", "k"], 0, "2"],
    [["add", TEA, "--idempotency-key", "k", "--json"], 0, '{"result":2}'],
    [["count", '"tea"'], 0, "2"],
    [["count", '"none"'], 0, ""],
    [["note", "--kind", "command", '{"$":"date","v":"5"}'], 0, '{"$":"date","v":"5"}'],
    [["note"], 2, /choose one with --kind/],
    [["add", TEA.replace("2", "-3")], 6, /rejected as soldOut: tea is sold out {"missing"/],
    [["add", TEA.replace("2", "-3"), "--json"], 6, /^{"rejection":{"code":"soldOut"/],
    [["add", "{}"], 2, /invalid input for command add: item/],
    [["add", "{item:tea}"], 2, /quote it for the shell/],
    [["add", TEA.replace("2", "9007199254740993")], 2, /would round/],
    [["count", '"tea"', "--idempotency-key", "k"], 2, /is a query/],
    [["crash"], 1, /^error: command crash failed and was rolled back: the log of the leader has the reason$/],
    [["broken"], 1, /^error: query broken failed/],
    [["count", '"tea"', "--group", "7"], 1, /group 7/],
    [["secrets"], 1, /does not list secrets .* its commands are: add, /],
    [["secretOnly", "--kind", "command"], 1, /does not expose the command "secretOnly"/],
  ];
  for (const [args, status, output] of cases) {
    const ran = await call(address, ...args);
    const expected = typeof output === "string" ? output : expect.stringMatching(output);
    expect([ran.status, ran.lines.join() + ran.notes], args.join(" ")).toEqual([status, expected]);
  }
});

test("call says why a node does not serve it", async () => {
  const { address } = await startShop({ expose: undefined });
  expect(await call(address, "add", TEA)).toMatchObject({
    status: 1,
    notes: expect.stringContaining("option expose"),
  });
  const [port] = await freePorts(1);
  expect(await call(`127.0.0.1:${port}`, "add", TEA, "--deadline-ms", "200")).toMatchObject({ status: 4 });
});
