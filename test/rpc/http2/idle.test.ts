// At the connection limit, idle connections are closed to admit others. A new connection is not idle, because it has had no
// chance to send a request.

import { expect, test } from "vitest";
import { encodeHeaders } from "../../../src/rpc/http2/header-encoder.js";
import { ServerConnection } from "../../../src/rpc/http2/server-connection.js";
import type { ServerStream } from "../../../src/rpc/http2/server-stream.js";
import { budgetOf } from "../support/memory.js";
import { CountingClient } from "./counting-client.js";
import { PREFACE, SETTINGS } from "./raw-client.js";

test("a connection is idle only after its handshake and with no request in flight", () => {
  const client = new CountingClient();
  const served: ServerStream[] = [];
  const connection = new ServerConnection({
    budget: budgetOf(),
    socket: client.socket,
    limits: {
      maxConcurrentStreams: 10,
      streamWindowBytes: 100_000,
      sessionWindowBytes: 200_000,
      streamResetBurst: 10,
      streamResetsPerSecond: 1,
    },
    serve: (stream) => served.push(stream),
    ready: () => undefined,
    failed: () => expect.unreachable("the client keeps to the rules"),
  });
  const steps: Readonly<Record<string, () => void>> = {
    "it is new": () => undefined,
    "it has begun to speak": () => client.send(PREFACE),
    "it has a request under way": () => {
      client.send(SETTINGS);
      client.open([], true);
    },
    "that is answered": () => served[0]?.respond(encodeHeaders(200, []), true),
  };
  const closed = Object.entries(steps).map(([name, take]) => {
    take();
    return [name, connection.closeIfIdle(), client.socket.writableEnded];
  });
  expect(closed).toEqual([
    ["it is new", false, false],
    ["it has begun to speak", false, false],
    ["it has a request under way", false, false],
    ["that is answered", true, true],
  ]);
  expect(client.goaway).toEqual({ lastId: 1, code: 0 });
  client.socket.destroy();
});
