// An in-memory store that the console shares with a second client.

import { type Client, type ConnectRouter, createClient } from "@connectrpc/connect";
import { expect, onTestFinished } from "vitest";
import { AccessService } from "../../../../src/gen/raftnode/access_pb.js";
import { KvService } from "../../../../src/gen/raftnode/kv_pb.js";
import { kvRoutes } from "../../../../src/store/kv/service/kv-service.js";
import { NOTHING, startMemoryNode } from "../../../store/memory-node.js";

export interface ConsoleStore {
  /** Routes that give every caller the client role. */
  readonly routes: (router: ConnectRouter) => void;
  /** The second client. */
  readonly others: Client<typeof KvService>;
  write(key: string, text: string): Promise<unknown>;
  writeAll(keys: readonly string[]): Promise<void>;
  /** Resolves with undefined if the key does not exist. */
  textOf(key: string): Promise<string | undefined>;
}

const KEYS_PER_TXN = 100;

/** Starts the store, and checks at the end of the test that no call is still in flight. */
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
