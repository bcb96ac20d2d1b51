// Measures a unary call on a shared stream (an exchange) and on its own stream, served by our listener and by connect-node.
// Reports calls per second, and CPU time per call in the server and in the client.

import { spawn } from "node:child_process";
import { createServer } from "node:http2";
import { create, toBinary } from "@bufbuild/protobuf";
import { type ConnectRouter, createClient } from "@connectrpc/connect";
import { connectNodeAdapter, createConnectTransport, createGrpcTransport } from "@connectrpc/connect-node";
import {
  PlacementCenterService,
  SendRaftMessageRequestSchema,
  SendRaftMessageResponseSchema,
} from "../src/gen/service_pb.js";
import { SILENT } from "../src/raft/runtime/options.js";
import { SEND_RAFT_MESSAGE_PATH } from "../src/raft/transport/carriers/carrier.js";
import { DEFAULT_TRANSPORT_LIMITS } from "../src/raft/transport/limits.js";
import { listenHttp2 } from "../src/raft/transport/listeners.js";
import { ExchangeClient } from "../src/rpc/exchange/exchange-client.js";
import { Http2Session } from "../src/rpc/sessions/http2-session.js";
import { systemClock } from "../src/util/system-clock.js";
import type { Benchmark, Options, Report } from "./report.js";

const DEPTHS = [1, 64, 1_024];
const MESSAGE_BYTES = 300;
/** V8 optimizes a function after a number of calls, so a fixed time would leave the server of a slow client unoptimized. */
const WARM_UP_CALLS = 10_000;
const SERVERS = ["lean", "connect-node"] as const;
const CLIENTS = ["exchange", "connect-node", "connect-node-grpc"] as const;

type ServerKind = (typeof SERVERS)[number];
type ClientKind = (typeof CLIENTS)[number];

interface Caller {
  call(): Promise<unknown>;
  close(): Promise<void>;
}

export const transport: Benchmark = {
  title: `one unary call of ${MESSAGE_BYTES} bytes between two processes`,
  options: {
    "call-seconds": { text: "duration of the measurement for each client and server pair", default: 2 },
  },
  async run(report, _note, options) {
    for (const server of SERVERS) {
      for (const client of CLIENTS) {
        // Only this project's listener serves exchanges.
        if (server === "lean" || client !== "exchange") await measure(server, client, report, options);
      }
    }
  },
};

async function measure(
  server: ServerKind,
  client: ClientKind,
  report: Report,
  options: Options,
): Promise<void> {
  const program = `const { runUnaryServer } = await import(${JSON.stringify(import.meta.url)}); await runUnaryServer(${JSON.stringify(server)});`;
  const child = spawn(process.execPath, ["--input-type=module", "--eval", program], {
    stdio: ["ignore", "inherit", "inherit", "ipc"],
  });
  const nextMessage = (): Promise<number> =>
    new Promise((resolve, reject) => {
      child.once("message", (message) => resolve(Number(message)));
      child.once("exit", (code) => reject(new Error(`the server exited with code ${code}`)));
    });
  try {
    const port = await nextMessage();
    const serverCpuUs = (): Promise<number> => {
      const response = nextMessage();
      child.send("cpu");
      return response;
    };
    const caller = callerOf(client, port);
    const coldUs = await serverCpuUs();
    await pump(caller, 64, (calls) => calls < WARM_UP_CALLS);
    const warmUp = { server, client, calls: WARM_UP_CALLS };
    report("server-cpu-ms-to-warm-up", ((await serverCpuUs()) - coldUs) / 1_000, "ms", warmUp);
    for (const inFlight of DEPTHS) {
      const serverBefore = await serverCpuUs();
      const before = process.cpuUsage();
      const startedMs = performance.now();
      const endsAtMs = startedMs + (options["call-seconds"] ?? 1) * 1_000;
      const calls = await pump(caller, inFlight, () => performance.now() < endsAtMs);
      const seconds = (performance.now() - startedMs) / 1_000;
      const used = process.cpuUsage(before);
      const params = { server, client, inFlight, bytes: MESSAGE_BYTES };
      report("calls-per-second", calls / seconds, "1/s", params);
      report("server-cpu-us-per-call", ((await serverCpuUs()) - serverBefore) / calls, "us", params);
      report("client-cpu-us-per-call", (used.user + used.system) / calls, "us", params);
    }
    await caller.close();
  } finally {
    child.kill("SIGKILL");
  }
}

/** @returns the number of completed calls */
async function pump(
  caller: Caller,
  inFlight: number,
  continues: (calls: number) => boolean,
): Promise<number> {
  let calls = 0;
  const worker = async (): Promise<void> => {
    while (continues(calls)) {
      await caller.call();
      calls += 1;
    }
  };
  await Promise.all(Array.from({ length: inFlight }, worker));
  return calls;
}

function callerOf(kind: ClientKind, port: number): Caller {
  const request = create(SendRaftMessageRequestSchema, { message: [new Uint8Array(MESSAGE_BYTES).fill(1)] });
  const session = new Http2Session({
    authority: `http://127.0.0.1:${port}`,
    clock: systemClock,
    random: Math.random,
    limits: DEFAULT_TRANSPORT_LIMITS,
  });
  const close = (): Promise<void> => session.close();
  if (kind === "exchange") {
    const exchange = new ExchangeClient({ source: session, clock: systemClock, maxResponseBytes: 1_024 });
    const call = { path: SEND_RAFT_MESSAGE_PATH, headers: {}, deadlineMs: 5_000 };
    return {
      call: () => exchange.call({ ...call, body: toBinary(SendRaftMessageRequestSchema, request) }),
      close: () => {
        exchange.close();
        return close();
      },
    };
  }
  const options = {
    baseUrl: session.authority,
    httpVersion: "2" as const,
    sessionManager: session,
    useBinaryFormat: true,
    acceptCompression: [],
  };
  const client = createClient(
    PlacementCenterService,
    kind === "connect-node" ? createConnectTransport(options) : createGrpcTransport(options),
  );
  return { call: () => client.sendRaftMessage(request, { timeoutMs: 5_000 }), close };
}

/**
 * Responds to every call with an empty message. Runs in its own process, and sends the parent its port and, on request, its CPU
 * time.
 */
export async function runUnaryServer(kind: ServerKind): Promise<void> {
  const routes = (router: ConnectRouter): void => {
    router.service(PlacementCenterService, { sendRaftMessage: () => create(SendRaftMessageResponseSchema) });
  };
  process.on("disconnect", () => process.exit(0));
  process.on("message", () => {
    const { user, system } = process.cpuUsage();
    process.send?.(user + system);
  });
  if (kind === "lean") {
    const listener = await listenHttp2({
      host: "127.0.0.1",
      port: 0,
      routes,
      logger: SILENT,
      shutdownGraceMs: 100,
    });
    process.send?.(listener.address.port);
    return;
  }
  const server = createServer(connectNodeAdapter({ routes }));
  server.listen({ host: "127.0.0.1", port: 0 }, () => {
    const address = server.address();
    if (address !== null && typeof address !== "string") process.send?.(address.port);
  });
}
