// A store in memory, as the console calls it and as somebody else does.

import { type Client, type ConnectRouter, createClient } from "@connectrpc/connect";
import { expect, onTestFinished } from "vitest";
import { AccessService, KvService } from "../../../src/gen/service_pb.js";
import { kvRoutes } from "../../../src/placement/kv/kv-service.js";
import { NOTHING, startMemoryNode } from "../../placement/memory-node.js";

export interface ConsoleStore {
  /** Whoever looks is a client. */
  readonly routes: (router: ConnectRouter) => void;
  /** Somebody else. */
  readonly others: Client<typeof KvService>;
  write(key: string, text: string): Promise<unknown>;
  writeAll(keys: readonly string[]): Promise<void>;
  /** Undefined: there is no such key. */
  textOf(key: string): Promise<string | undefined>;
}

const KEYS_PER_TXN = 100;

/** At the end of the test, no call is under way there any more. */
export async function startStore(entries: Readonly<Record<string, string>> = {}): Promise<ConsoleStore> {
  const { parts, transport, left } = await startMemoryNode(onTestFinished);
  onTestFinished(async () => expect(await left()).toEqual(NOTHING));
  const others = createClient(KvService, transport);
  const write = (key: string, text: string) => others.set({ key, value: Buffer.from(text) });
  for (const [key, text] of Object.entries(entries)) await write(key, text);
  return {
    others,
    write,
    routes: (router) => {
      kvRoutes(parts)(router);
      router.service(AccessService, { whoAmI: () => ({ roles: ["client"] }) });
    },
    writeAll: async (keys) => {
      for (let at = 0; at < keys.length; at += KEYS_PER_TXN) {
        const success = keys
          .slice(at, at + KEYS_PER_TXN)
          .map((key) => ({ operation: { case: "set", value: { key } } }) as const);
        await others.txn({ success });
      }
    },
    textOf: async (key) => {
      const { found, value } = await others.get({ key });
      return found ? Buffer.from(value).toString() : undefined;
    },
  };
}
