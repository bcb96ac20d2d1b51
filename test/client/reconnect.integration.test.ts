// A client replaces its connection to an address without harm to the calls in flight.

import { createClient, type HandlerContext } from "@connectrpc/connect";
import { expect, onTestFinished, test } from "vitest";
import { clientDialer } from "../../src/client/client-dialer.js";
import { KvService } from "../../src/gen/service_pb.js";
import { type Connection, connectionKey } from "../../src/rpc/connection.js";
import { Wakeup } from "../../src/util/wakeup.js";
import { serve } from "../server/services/nodes.js";

test("later calls use a new connection, and the old one closes when its calls and streams have ended", async () => {
  const release = new Wakeup();
  const released = release.wait();
  const connections: Connection[] = [];
  const numberOf = ({ values }: HandlerContext): { revision: bigint } => {
    const connection = values.get(connectionKey);
    if (!connections.includes(connection)) connections.push(connection);
    return { revision: BigInt(connections.indexOf(connection) + 1) };
  };
  const { address } = await serve((router) =>
    router.service(KvService, {
      set: (_, context) => numberOf(context),
      get: (_, context) => released.then(() => numberOf(context)),
      async *watch(_, context) {
        yield {};
        await released;
        yield numberOf(context);
      },
    }),
  );
  const dialer = clientDialer({});
  onTestFinished(() => dialer.close());
  const client = createClient(KvService, dialer.dial(address));
  const stream = client.watch({})[Symbol.asyncIterator]();
  await stream.next();
  const call = client.get({});
  await client.set({});
  const closed = new Promise<void>((resolve) => connections[0]?.onClose?.(resolve));

  dialer.reconnect(address);
  expect((await client.set({})).revision).toBe(2n);
  release.wake();
  expect([(await call).revision, (await stream.next()).value.revision]).toEqual([1n, 1n]);
  await stream.next();
  await closed;
});
