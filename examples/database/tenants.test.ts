import assert from "node:assert/strict";
import { test } from "node:test";
import { expose } from "./tenants.ts";

const from = (name: string) => ({ caller: { name, roles: [] }, headers: new Headers(), group: 0n });
const input = { tenant: "tenant-b", title: "plan" };

test("a tenant cannot name another tenant, even after the schema has run", () => {
  const verdict = expose.authorize({ ...from("tenant-a"), kind: "query", name: "note", input });
  assert.ok(typeof verdict === "object");
  assert.equal(expose.queries.note.input.parse(verdict.input).tenant, "tenant-a");
});

test("a tenant cannot follow the feed", () => {
  assert.ok(!expose.authorize({ ...from("tenant-a"), kind: "changes", name: "notes", input: undefined }));
});

test("nobody can make a call that a later release lists", () => {
  const call = { kind: "command", name: "remove", input } as const;
  const unknownCalls: object[] = [{ name: "purge" }, { kind: "view" }];
  for (const name of ["tenant-a", "worker", "stranger"])
    for (const unknown of unknownCalls) assert.ok(!expose.authorize({ ...from(name), ...call, ...unknown }));
});
