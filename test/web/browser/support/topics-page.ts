// The script of a page that calls an application's service, bundled as its author would.

import { createClient } from "@connectrpc/connect";
import { clusterTransport, rejectionOf, resumeStream } from "raft-node/client";
import { Topics } from "../../../server/services/own-service.js";

function connectTo(endpoints: string[]) {
  const client = createClient(Topics, clusterTransport({ endpoints, deadlineMs: 60_000, token: "secret" }));
  const words = resumeStream(client.watch, { value: "0" }, ({ value }) => ({
    value: `${Number.parseInt(value, 10)}`,
  }));
  return { client, words, rejectionOf };
}

export type TopicsPage = ReturnType<typeof connectTo>;

Object.assign(globalThis, { connectTo });
