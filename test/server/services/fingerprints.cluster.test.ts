// Which calls of an application's service count as a retry, if its handlers pass a fingerprint to `write`.

import { createClient, type HandlerContext } from "@connectrpc/connect";
import { expect, onTestFinished, test, vi } from "vitest";
import { commandOptions, type EmbedOptions, forwardToLeader } from "../../../src/index.js";
import { OlderMembers } from "../../../src/server/group/keys/older-members.js";
import { transportTo } from "../../support/calls.js";
import { ListMachine } from "../../support/list-machine.js";
import { Topics } from "./own-service.js";
import { startForTenants } from "./tenant-cluster.js";

const REUSED = "used for another command";

async function start(size: number, anonymous = false) {
  let runs = 0;
  const routes: EmbedOptions<ListMachine>["routes"] = (replica) => (router) => {
    const write = async ({ value }: { value: string }, context: HandlerContext) => {
      runs += 1;
      const { result } = await replica.write(`run ${runs}`, {
        ...commandOptions(context),
        fingerprint: value,
      });
      return { value: result.toString() };
    };
    router.service(Topics, forwardToLeader(replica, Topics, { create: write, touch: write }));
  };
  const cluster = await startForTenants(size, { stateMachine: () => new ListMachine(), routes }, anonymous);
  const [node = expect.fail()] = cluster.nodes;
  const call = async (
    method: "touch" | "create",
    headers: Record<string, string>,
    at = node,
  ): Promise<string> => {
    const options = { headers: { "idempotency-key": "order-1", ...headers } };
    return (await createClient(Topics, transportTo(at))[method]({ value: "request" }, options)).value;
  };
  return { ...cluster, node, call };
}

test("a key is refused for another caller or method, and a renewed token still retries", async () => {
  const { call, authorizationOf, renew } = await start(1);
  const first = await call("touch", { authorization: authorizationOf("acme") });
  await expect(call("touch", { authorization: authorizationOf("globex") })).rejects.toThrow(REUSED);
  await expect(call("create", { authorization: authorizationOf("acme") })).rejects.toThrow(REUSED);
  await renew("acme");
  expect(await call("touch", { authorization: authorizationOf("acme"), cookie: "new" })).toBe(first);
});

test("a caller without a token retries on every node, although a follower forwards it with its own token", async () => {
  const { call, nodes } = await start(2, true);
  for (const node of nodes) expect(await call("touch", {}, node)).toBe("run 1 is number 1");
});

test("a write with a fingerprint is not overtaken by the next one", async () => {
  const routes: EmbedOptions<ListMachine>["routes"] = (replica) => (router) =>
    router.rpc(Topics.method.touch, async ({ value }, context) => {
      const [first, second] = await Promise.all([
        replica.write("first", { ...commandOptions(context), fingerprint: value }),
        replica.write("second", { idempotencyKey: undefined }),
      ]);
      return { value: first.index < second.index ? "in order" : "overtaken" };
    });
  const { nodes } = await startForTenants(2, { stateMachine: () => new ListMachine(), routes }, true);
  // The first key of a group waits for the members.
  for (const node of nodes) await node.write("earlier", { idempotencyKey: "earlier" });
  for (const [at, node] of [...nodes, ...nodes].entries()) {
    const options = { headers: { "idempotency-key": `order-${at}` } };
    const { value } = await createClient(Topics, transportTo(node)).touch({ value: "request" }, options);
    expect(value).toBe("in order");
  }
});

test("beside a member with 0.15.0, a key gets the bare fingerprint, and a retry finds either form", async () => {
  const { call, node, authorizationOf } = await start(1);
  const exist = vi.spyOn(OlderMembers.prototype, "exist");
  onTestFinished(() => exist.mockRestore());
  for (const isMixed of [true, false]) {
    const headers = { authorization: authorizationOf("acme"), "idempotency-key": `${isMixed}` };
    exist.mockReturnValue(isMixed);
    const first = await call("touch", headers);
    exist.mockReturnValue(!isMixed);
    expect(await call("touch", headers)).toBe(first);
  }
  // This is what 0.15.0 sends for such a call.
  const { result } = await node.write("older", { idempotencyKey: "true", fingerprint: "request" });
  expect(result.toString()).toBe("run 1 is number 1");
});
