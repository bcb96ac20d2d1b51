// In-process nodes that commands call without a network, and a record of the requests.

import { clone, create, type JsonValue, toJson } from "@bufbuild/protobuf";
import { Code, ConnectError, type Transport } from "@connectrpc/connect";
import { vi } from "vitest";
import { ConnectDialer } from "../../src/protocol/connect-dialer.js";
import { GROUP_HEADER } from "../../src/raft/transport/headers.js";

export interface Question {
  readonly endpoint: string;
  readonly method: string;
  /** The request without its write id, which is random. */
  request: JsonValue;
  /** `0` if the request named no group. */
  readonly group: string;
  readonly timeoutMs: number | undefined;
}

/**
 * Routes calls to in-memory nodes until all mocks are restored.
 * @param nodeAt returns undefined if nothing listens at the endpoint
 * @returns the requests so far, in order
 */
export function callInMemory(nodeAt: (endpoint: string) => Transport | undefined): readonly Question[] {
  const asked: Question[] = [];
  vi.spyOn(ConnectDialer.prototype, "dial").mockImplementation((endpoint) => {
    const node = () => {
      const found = nodeAt(endpoint);
      if (found !== undefined) return found;
      const refused = Object.assign(new Error(`connect ECONNREFUSED ${endpoint}`), { code: "ECONNREFUSED" });
      throw new ConnectError(refused.message, Code.Unavailable, undefined, undefined, refused);
    };
    const note = (method: string, header: HeadersInit | undefined, timeoutMs: number | undefined) => {
      const group = new Headers(header).get(GROUP_HEADER) ?? "0";
      const question: Question = { endpoint, method, request: {}, group, timeoutMs };
      asked.push(question);
      return question;
    };
    return {
      unary: async (method, signal, timeoutMs, header, input, values) => {
        // Converting a large value to JSON takes seconds, so it happens only on demand.
        const request = clone(method.input, create(method.input, input));
        Object.defineProperty(note(method.name, header, timeoutMs), "request", {
          get: () => shown(toJson(method.input, request)),
        });
        return node().unary(method, signal, timeoutMs, header, input, values);
      },
      stream: async (method, signal, timeoutMs, header, input, values) => {
        const question = note(method.name, header, timeoutMs);
        const read = async function* () {
          for await (const message of input) {
            question.request = shown(toJson(method.input, create(method.input, message)));
            yield message;
          }
        };
        return node().stream(method, signal, timeoutMs, header, read(), values);
      },
    };
  });
  return asked;
}

function shown(request: JsonValue): JsonValue {
  if (typeof request !== "object" || request === null || Array.isArray(request)) return request;
  const { writeId: _, ...printed } = request;
  return printed;
}
