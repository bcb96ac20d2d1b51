// What comes back on the stream of a call: all of it, or why not.

import { once } from "node:events";
import { constants } from "node:http2";
import { expect, onTestFinished, test, vi } from "vitest";
import { responseOn } from "../../../src/rpc/sessions/stream-response.js";
import { wireTo } from "../../transport/support/sockets.js";
import { scriptedServer, sessionInStillTime } from "../support/scripted-server.js";

const MAX_BYTES = 6;

async function call() {
  const server = await scriptedServer();
  const wire = await wireTo(server.port);
  onTestFinished(() => wire.close());
  const { session } = sessionInStillTime(wire.port);
  const heard = vi.spyOn(session, "notifyResponseByteRead");
  const { here, there } = await server.streamOf(session.request("POST", "/any", {}));
  const response = responseOn(session, here, MAX_BYTES).catch((error: unknown) => error);
  /** Resolves when it has arrived, so that each is a piece of its own. */
  const write = (text: string) => {
    there.write(text);
    return once(here, "data");
  };
  return { wire, there, response, heard, write };
}

test("an answer has its headers, all its pieces and its trailers, and is a sign of life from its beginning", async () => {
  const { there, response, heard, write } = await call();
  there.respond({ ":status": 201, first: "a" }, { waitForTrailers: true });
  there.once("wantTrailers", () => there.sendTrailers({ last: "z" }));
  for (const piece of ["abc", "def"]) await write(piece);
  expect(heard).toHaveBeenCalledOnce();
  there.end();
  expect(await response).toMatchObject({
    status: 201,
    headers: { first: "a" },
    trailers: { last: "z" },
    body: Buffer.from("abcdef"),
    isWhole: true,
  });
});

test("pieces that are too large together are refused, and their peer is told to stop", async () => {
  const { there, response, write } = await call();
  const closed = once(there, "close");
  there.respond({ ":status": 200 });
  for (const piece of ["abc", "defg"]) await write(piece);
  expect(await response).toMatchObject({ failure: "tooLarge" });
  await closed;
  expect(there.rstCode).toBe(constants.NGHTTP2_CANCEL);
});

test.each([
  [constants.NGHTTP2_NO_ERROR, "killed"],
  [constants.NGHTTP2_CANCEL, "killed"],
  [constants.NGHTTP2_REFUSED_STREAM, "closing"],
  [constants.NGHTTP2_INTERNAL_ERROR, "reset"],
])("a stream that is closed with code %i before any answer is %s", async (code, failure) => {
  const { there, response, heard } = await call();
  there.close(code);
  expect(await response).toMatchObject({ failure });
  expect(heard).not.toHaveBeenCalled();
});

test("an answer whose connection ends in the middle of it is not whole", async () => {
  const { wire, there, response, write } = await call();
  there.respond({ ":status": 200 });
  await write("abc");
  await wire.close();
  expect(await response).toMatchObject({ body: Buffer.from("abc"), isWhole: false });
});
