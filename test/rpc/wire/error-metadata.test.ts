// Tests which errors keep their metadata, with the marks that the different versions of Connect give them.

import { Code, ConnectError } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { ownMetadata } from "../../../src/rpc/wire/error-metadata.js";

test.each([
  [true, {}, false],
  [false, { "content-type": "text/html" }, false],
  [undefined, { "content-type": "text/html" }, false],
  [false, { "grpc-status": "16" }, false],
  [false, {}, true],
  [undefined, {}, true],
])("an error with isWireError %s and the headers %o keeps its cookie: %s", (isWireError, headers, keeps) => {
  const error = new ConnectError("denied", Code.Unauthenticated, { ...headers, "set-cookie": "session=1" });
  expect(ownMetadata(Object.assign(error, { isWireError })).has("set-cookie")).toBe(keeps);
});
