// An open feed is authorized again, in simulated time.

import { Code, type Interceptor } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { MINE } from "./jobs.js";
import { simulatedNodes } from "./simulated-nodes.js";

const MINUTE_MS = 60_000;

async function followAs(first: string) {
  const session = { header: first, valid: new Set([first]) };
  const nodes = await simulatedNodes({
    expose: () => ({
      changes: { tables: ["jobs"], rowsOnly: true },
      authorize: ({ headers }) => session.valid.has(headers.get("x-user") ?? ""),
    }),
  });
  const addHeader: Interceptor = (next) => (request) => {
    request.header.set("x-user", session.header);
    return next(request);
  };
  const keys: unknown[] = [];
  const follow = async (): Promise<void> => {
    for await (const { rows } of nodes.connect({ interceptors: [addHeader] }).changes({ after: 0n }))
      keys.push(...rows.map(({ key }) => key));
  };
  const ended = follow().catch((error: unknown) => error);
  const openings = (): number => nodes.calls.filter(({ method }) => method === "Changes").length;
  await nodes.write(["first", MINE]);
  await nodes.advance(MINUTE_MS, () => keys.length > 0);
  return { ...nodes, session, keys, ended, openings };
}

test("a feed ends within a minute after its reader has logged out", async () => {
  const { session, advance, write, run, ended, keys } = await followAs("ada");
  session.valid.clear();
  await advance(MINUTE_MS);
  await write(["late", MINE]);
  expect(await run(ended)).toMatchObject({ code: Code.PermissionDenied });
  expect(keys).toEqual(["first"]);
});

test.for([
  ["stays valid", "ada", 1],
  ["is renewed", "renewed", 2],
] as const)("a feed whose credential %s has no gap", async ([, header, expectedOpenings]) => {
  const { session, advance, write, keys, openings } = await followAs("ada");
  Object.assign(session, { header, valid: new Set([header]) });
  const written = Array.from({ length: 60 }, (_, second) => `${second}`);
  for (const key of written) {
    await write([key, MINE]);
    await advance(1_000);
  }
  expect([keys, openings()]).toEqual([["first", ...written], expectedOpenings]);
});
