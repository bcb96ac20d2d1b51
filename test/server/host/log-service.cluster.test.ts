// The multi-group example with three instances on real disks, queried over HTTP.

import { expect, onTestFinished, test } from "vitest";
import { startLogService } from "../../../examples/log-service.js";
import { addressesFor } from "../../support/nodes.js";
import { freePorts } from "../../support/ports.js";
import { temporaryFolder } from "../../support/temporary-folder.js";

test("every process finds records by partition and offset, even after a restart", async () => {
  const folder = temporaryFolder();
  const members = new Map((await addressesFor(3)).map(({ id, address }) => [Number(id), address]));
  const ports = await freePorts(3);
  const start = async (id: number) => {
    const service = await startLogService(id, `${folder}/${id}`, members, ports[id - 1] ?? 0);
    onTestFinished(() => service.close());
    return service;
  };
  const send = async (at: number, path: string, body?: string): Promise<unknown> => {
    const request = body === undefined ? {} : { method: "POST", body };
    const response = await fetch(`http://127.0.0.1:${ports[at]}${path}`, request);
    return response.ok ? response.json() : response.text();
  };
  const services = await Promise.all([1, 2, 3].map(start));
  expect(await send(0, "/topics/orders?partitions=4", "")).toEqual({ topic: "orders", partitions: 4 });
  expect(await send(1, "/topics/orders/records?key=a", "first")).toEqual({ partition: 1, offset: 0 });
  expect(await send(2, "/topics/orders/records?key=a", "second")).toEqual({ partition: 1, offset: 1 });
  expect(await send(0, "/topics/orders/records?key=b", "third")).toEqual({ partition: 2, offset: 0 });
  expect(await send(2, "/topics/orders/1")).toEqual(["first", "second"]);
  expect(await send(0, "/topics/orders/1?from=1")).toEqual(["second"]);
  expect(await send(1, "/topics/orders/4")).toBe("there is no such partition\n");
  expect(await send(1, "/topics/bills?partitions=0", "")).toContain("must be an integer from 1 to 100");
  expect(await send(1, "/topics/bills/0")).toBe("there is no topic bills\n");
  await Promise.all(services.map((service) => service.close()));

  const again = await Promise.all([1, 2, 3].map(start));
  expect(await send(1, "/topics/orders/1")).toEqual(["first", "second"]);
  expect(again[0]?.host.groups().map(({ id }) => id)).toEqual([0n, 1n, 2n, 3n, 4n]);
});

test.each([
  ["serves the console at its console address", "127.0.0.1:0"],
  ["has no console without a console address", undefined],
])("a process %s", async (_, consoleAddress) => {
  const [{ address }] = await addressesFor(1);
  const service = await startLogService(1, temporaryFolder(), new Map([[1, address]]), 0, consoleAddress);
  onTestFinished(() => service.close());
  const { httpAddress } = service.host;
  const response = httpAddress && (await fetch(`http://127.0.0.1:${httpAddress.port}/`));
  expect(response?.headers.get("content-type")).toEqual(
    consoleAddress && expect.stringContaining("text/html"),
  );
});
