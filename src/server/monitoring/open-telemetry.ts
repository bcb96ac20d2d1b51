// Spans for writes, through the application's copy of the OpenTelemetry API. The package is optional.

import { createRequire } from "node:module";
import type * as OpenTelemetry from "@opentelemetry/api";
import type { GroupId, NodeId } from "../../raft/core/types.js";
import { RaftNodeError } from "../../raft/runtime/errors.js";
import type { ProposalTrace, TracePropagation, TraceProposal } from "../../raft/runtime/tracing.js";
import { messageOf } from "../../util/thrown.js";
import { packageVersion } from "../package-files.js";

type Api = typeof OpenTelemetry;

export interface Tracing {
  readonly propagation: TracePropagation;
  proposalsOf(clusterId: string, nodeId: NodeId, groupId: GroupId): TraceProposal;
}

const HEADER_GETTER: OpenTelemetry.TextMapGetter<Headers> = {
  get: (headers, name) => headers.get(name) ?? undefined,
  keys: (headers) => [...headers.keys()],
};

/** Returns undefined if `@opentelemetry/api` is not installed. The SDK may be registered later. */
export function loadTracing(): Tracing | undefined {
  const api = loadApi();
  if (api === undefined) return undefined;
  const tracer = api.trace.getTracer("raft-node", packageVersion());
  return {
    propagation: propagationOf(api),
    proposalsOf: (clusterId, nodeId, groupId) => {
      const attributes = {
        "raft.cluster.id": clusterId,
        "raft.node.id": nodeId.toString(),
        "raft.group.id": groupId.toString(),
      };
      return (commandBytes) => {
        const span = tracer.startSpan("raft.propose", { attributes });
        if (!span.isRecording()) return undefined;
        return proposalTrace(api, tracer, span.setAttribute("raft.command.size", commandBytes));
      };
    },
  };
}

function loadApi(): Api | undefined {
  try {
    return createRequire(import.meta.url)("@opentelemetry/api");
  } catch {
    // Runtimes and package managers report a missing package with different codes.
    return undefined;
  }
}

function propagationOf({ context, propagation, trace }: Api): TracePropagation {
  return {
    inject: (headers) => propagation.inject(context.active(), headers),
    continueTrace: (headers, work) => {
      const active = context.active();
      const remote = propagation.extract(active, headers, HEADER_GETTER);
      // An instrumented server has already continued the trace, with a span of its own.
      const isContinued = trace.getSpanContext(active)?.traceId === trace.getSpanContext(remote)?.traceId;
      return isContinued ? work() : context.with(remote, work);
    },
  };
}

function proposalTrace(api: Api, tracer: OpenTelemetry.Tracer, propose: OpenTelemetry.Span): ProposalTrace {
  // The node works on many commands in one cycle, so the active context says nothing about this one.
  const parent = api.trace.setSpan(api.ROOT_CONTEXT, propose);
  let phase: OpenTelemetry.Span | undefined;
  const begin = (name: string): void => {
    phase?.end();
    phase = tracer.startSpan(name, {}, parent);
  };
  return {
    appended: ({ index, term }) => {
      propose.setAttributes({ "raft.entry.index": index.toString(), "raft.entry.term": term.toString() });
      begin("raft.replicate");
    },
    committed: () => begin("raft.apply"),
    ended: (error) => {
      for (const span of [phase, propose]) {
        if (error !== undefined) {
          span?.setStatus({ code: api.SpanStatusCode.ERROR, message: messageOf(error) });
          span?.setAttribute("error.type", error instanceof RaftNodeError ? error.code : "_OTHER");
        }
        span?.end();
      }
    },
  };
}
