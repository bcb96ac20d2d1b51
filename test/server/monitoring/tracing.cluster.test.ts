// Spans of writes, as the OpenTelemetry SDK records them.

import { createRequire } from "node:module";
import { createClient } from "@connectrpc/connect";
import type * as OpenTelemetry from "@opentelemetry/api";
import { InMemorySpanExporter, NodeTracerProvider, SimpleSpanProcessor } from "@opentelemetry/sdk-trace-node";
import { afterAll, beforeEach, expect, test } from "vitest";
import { RaftClientService } from "../../../src/advanced.js";
import { clientRoutes } from "../../../src/index.js";
import { transportTo } from "../../support/calls.js";
import { addressesFor, leaderOf, startGroup, startWords } from "../../support/nodes.js";
import { Topics } from "../services/own-service.js";

const api: typeof OpenTelemetry = createRequire(import.meta.url)("@opentelemetry/api");
const exporter = new InMemorySpanExporter();
const provider = new NodeTracerProvider({ spanProcessors: [new SimpleSpanProcessor(exporter)] });
provider.register();
beforeEach(() => exporter.reset());
afterAll(() => {
  for (const part of [api.trace, api.context, api.propagation]) part.disable();
});

const PATIENT = { deadlineMs: 30_000 };

/** Returns each finished span of a trace as `parent > name`, in the order in which they ended. */
function tree(traceId: string): string[] {
  const spans = exporter.getFinishedSpans().filter((span) => span.spanContext().traceId === traceId);
  const nameOf = (id: string | undefined) =>
    spans.find((span) => span.spanContext().spanId === id)?.name ?? id;
  return spans.map(
    ({ name, parentSpanContext }) => `${nameOf(parentSpanContext?.spanId) ?? "root"} > ${name}`,
  );
}

const PHASES = ["raft.propose > raft.replicate", "raft.propose > raft.apply"];

test("concurrent writes on leader and follower each get spans in their caller's trace", async () => {
  const { nodes, leader } = await startGroup(2);
  await Promise.all(
    [...nodes, ...nodes].map((replica) =>
      api.trace.getTracer("test").startActiveSpan("request", async (span) => {
        const { index } = await replica.write("word", PATIENT);
        span.end();
        const { traceId } = span.spanContext();
        expect(tree(traceId)).toEqual([...PHASES, "request > raft.propose", "root > request"]);
        const [, , propose] = exporter
          .getFinishedSpans()
          .filter((each) => each.spanContext().traceId === traceId);
        expect(propose?.attributes).toMatchObject({
          "raft.node.id": `${leader.node.id}`,
          "raft.entry.index": `${index}`,
          "raft.command.size": 4,
        });
      }),
    ),
  );
});

test("a client's traceparent is continued through a follower, unless it is not sampled", async () => {
  const members = await addressesFor(2);
  const nodes = await Promise.all(members.map((at) => startWords(at, { members, routes: clientRoutes })));
  const leader = await leaderOf(nodes);
  const client = createClient(
    RaftClientService,
    transportTo(nodes.find((each) => each !== leader) ?? leader),
  );
  const [traceId, spanId] = ["ab".repeat(16), "cd".repeat(8)];
  for (const flags of ["00", "01"]) {
    const headers = { traceparent: `00-${traceId}-${spanId}-${flags}` };
    await client.write({ command: Buffer.from("word") }, { headers, timeoutMs: 30_000 });
  }
  expect(tree(traceId)).toEqual([...PHASES, `${spanId} > raft.propose`]);
  expect(exporter.getFinishedSpans()).toHaveLength(3);
});

test("an application's handlers write in the client's trace, also in a stream", async () => {
  const [at] = await addressesFor(1);
  const node = await startWords(at, {
    members: [at],
    routes:
      ({ write }) =>
      (router) =>
        router.service(Topics, {
          create: () => write("word", PATIENT).then(() => ({})),
          async *watch() {
            yield {};
            await write("word", PATIENT);
          },
        }),
  });
  const client = createClient(Topics, transportTo(node));
  const [traceId, spanId] = ["ef".repeat(16), "cd".repeat(8)];
  const headers = { traceparent: `00-${traceId}-${spanId}-01` };
  await client.create({}, { headers });
  for await (const response of client.watch({}, { headers })) expect(response.value).toBe("");
  const spans = [...PHASES, `${spanId} > raft.propose`];
  expect(tree(traceId)).toEqual([...spans, ...spans]);
});

test("a write that is cancelled before its commit ends its spans with the error", async () => {
  const { leader } = await startGroup(1);
  await leader.write("first", PATIENT);
  exporter.reset();
  const cancel = new AbortController();
  const proposed = leader.node.propose(Buffer.from("word"), { signal: cancel.signal });
  cancel.abort();
  await expect(proposed).rejects.toThrow();
  expect(exporter.getFinishedSpans()).toMatchObject([
    {
      name: "raft.propose",
      status: { code: api.SpanStatusCode.ERROR },
      attributes: { "error.type": "aborted" },
    },
  ]);
});
