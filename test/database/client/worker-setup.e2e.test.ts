// The manual's configuration for workers, with real processes.

import { expect, test } from "vitest";
import { startProcess } from "../../support/processes.js";
import { startManualServer } from "./manual-setup.js";

test("a worker that is set up by the manual calls its command, and can reach no unlisted row", async () => {
  const withoutWebPages = (code: string): string => code.replace(/^.*\/\/ for web pages.*\n/gm, "");
  const { folder, server, run } = await startManualServer("", withoutWebPages);
  const worker = startProcess(["worker.mjs"], { cwd: folder });
  expect(await worker.finished).toMatchObject({ status: 0, stdout: expect.stringContaining("Ada") });
  for (const action of ["get", "delete"]) {
    expect((await run("worker", "table", action, "passwords", "ada")).notes).toContain("has the role client");
    expect((await run(undefined, "table", action, "passwords", "ada")).notes).toContain(
      "requires an access token",
    );
  }
  expect(server.stderr).toBe("");
});

test("a worker does not become a node when the nodes get a public certificate for pages", async () => {
  const withPublicCertificate = (code: string): string =>
    code
      .replace(
        /certFile:.*?"ca\.crt",/s,
        (files) => `certFile: "public.crt", keyFile: "public.key", peer: { ${files} },`,
      )
      .replace("optionalClientCertificates: true,", "");
  const { server, run } = await startManualServer("https://app.example", withPublicCertificate);
  expect((await run("worker", "call", "book", '{"seat":12,"name":"Ada"}')).status).toBe(0);
  // A node needs no token to list the members.
  expect((await run(undefined, "member", "list")).notes).toContain("requires an access token");
  expect(server.stderr).toBe("");
});
