// An error of any size reaches a gRPC client with its code, in trailers that the client accepts.

import { once } from "node:events";
import { createServer } from "node:http2";
import type { AddressInfo } from "node:net";
import { StringValueSchema } from "@bufbuild/protobuf/wkt";
import { Code, ConnectError, type ConnectRouter, createClient } from "@connectrpc/connect";
import { connectNodeAdapter, createGrpcTransport, Http2SessionManager } from "@connectrpc/connect-node";
import { describe, expect, onTestFinished, test } from "vitest";
import { errorForConnect, fitGrpcErrors } from "../../../src/rpc/protocols/grpc-status.js";
import { Topics } from "../../server/services/own-service.js";
import { errorOf, serve } from "../../support/calls.js";

type Routes = (router: ConnectRouter) => void;

const SERVERS: Readonly<Record<string, (routes: Routes) => Promise<string>>> = {
  "our listener": async (routes) => (await serve(routes)).address,
  "a stock server": async (routes) => {
    const server = createServer(connectNodeAdapter({ routes, interceptors: [fitGrpcErrors] }));
    await once(server.listen(0, "127.0.0.1"), "listening");
    onTestFinished(() => void server.close());
    return `127.0.0.1:${(server.address() as AddressInfo).port}`;
  },
};

const detailsOf = (...values: readonly string[]) =>
  values.map((value) => ({ desc: StringValueSchema, value: { value } }));

/** The size as RFC 9113 counts it. */
function bytesOf({ metadata }: ConnectError): number {
  return [...metadata].reduce((sum, [name, value]) => sum + name.length + value.length + 32, 0);
}

describe.each(Object.entries(SERVERS))("on %s", (_, start) => {
  /** Resolves with the error that a unary call gets, and with the one that follows a stream's first message. */
  async function received(message: string, metadata = {}, ...details: string[]): Promise<ConnectError[]> {
    const fail = (): never => {
      throw new ConnectError(message, Code.AlreadyExists, metadata, detailsOf(...details));
    };
    const address = await start((router) =>
      router.service(Topics, {
        create: fail,
        async *watch() {
          yield {};
          fail();
        },
      }),
    );
    const sessionManager = new Http2SessionManager(`http://${address}`);
    onTestFinished(() => sessionManager.abort());
    const client = createClient(
      Topics,
      createGrpcTransport({ baseUrl: `http://${address}`, sessionManager }),
    );
    const follow = async (): Promise<void> => {
      for await (const _ of client.watch({}));
    };
    const errors = [await errorOf(client.create({})), await errorOf(follow())];
    for (const error of errors) {
      expect(error.code).toBe(Code.AlreadyExists);
      expect(bytesOf(error)).toBeLessThan(8_192);
    }
    return errors;
  }

  test.each(["taken, ", "🚀", "%"])("a long message of %j keeps its start and its details", async (part) => {
    for (const error of await received(part.repeat(20_000), { "x-own": "1" }, "small")) {
      expect(error.rawMessage.startsWith(part.repeat(200))).toBe(true);
      expect(error.rawMessage).toMatch(/\[cut to fit gRPC's trailers\]$/);
      expect(error.findDetails(StringValueSchema)).toMatchObject([{ value: "small" }]);
      expect(error.metadata.get("x-own")).toBe("1");
    }
  });

  test("only the details and metadata that do not fit are left out", async () => {
    const [medium, large] = ["m".repeat(4_096), "l".repeat(9_000)];
    for (const error of await received("taken", { "x-large": large, "x-own": "1" }, large, medium, "small")) {
      expect(error.rawMessage).toBe("taken [cut to fit gRPC's trailers]");
      expect(error.findDetails(StringValueSchema)).toMatchObject([{ value: medium }, { value: "small" }]);
      expect([error.metadata.get("x-large"), error.metadata.get("x-own")]).toEqual([null, "1"]);
    }
  });

  test("half of an emoji is replaced", async () => {
    for (const error of await received("🚀 is taken".slice(1), {}, "small"))
      expect(error.rawMessage).toBe("\ufffd is taken");
  });
});

test("the work of cutting an error does not grow with the square of its details", () => {
  let reads = 0;
  const counted = {
    desc: StringValueSchema,
    get value() {
      reads += 1;
      return { value: "first" };
    },
  };
  const details = [counted, ...detailsOf(...Array<string>(3_000).fill("a violation"))];
  const error = new ConnectError("invalid", Code.InvalidArgument, undefined, details);
  errorForConnect(error, new Headers({ "content-type": "application/grpc" }));
  expect(reads).toBeLessThan(1_000);
});

test("an error from another service still counts as received once it is cut", () => {
  const received = Object.assign(new ConnectError("x".repeat(9_000)), { isWireError: true });
  const cut = errorForConnect(received, new Headers({ "content-type": "application/grpc" }));
  expect(cut).toMatchObject({ isWireError: true, rawMessage: expect.stringContaining("[cut") });
});
