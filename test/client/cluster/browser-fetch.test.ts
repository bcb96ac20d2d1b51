// Tests the causes that a page is told of when its browser reports only that a request has failed.

import { expect, onTestFinished, test, vi } from "vitest";
import { explainingFetch } from "../../../src/client/cluster/browser-transport.js";

test("a large request that fails at an address that has responded names a proxy's limit", async () => {
  const network = vi.spyOn(globalThis, "fetch");
  onTestFinished(() => network.mockRestore());
  network.mockResolvedValueOnce(new Response()).mockRejectedValue(new TypeError("Failed to fetch"));
  const send = explainingFetch();
  const post = (bytes: number) => send("http://127.0.0.1:1", { method: "POST", body: new Uint8Array(bytes) });
  await post(1);
  await expect(post(1_000)).rejects.toThrow(/^Failed to fetch$/);
  await expect(post(1_100_000)).rejects.toThrow("a proxy may refuse a request of 1100000 bytes");
});
