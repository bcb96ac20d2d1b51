// How commands read the certificates of their client.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterEach, expect, onTestFinished, test, vi } from "vitest";
import { certificateProblem, readClientTls } from "../../src/cli/client-files.js";
import { temporaryFolder } from "../placement/kv/support.js";
import { createAuthority } from "../transport/support/certificates.js";

afterEach(() => {
  vi.useRealTimers();
});

const REACH = { endpoints: ["h:1"], deadlineMs: 1_000 };

test("a certificate is of use from its first moment to its last", () => {
  const tlsCert = join(temporaryFolder(onTestFinished), "crt");
  const { cert } = createAuthority("authority").issue("me", { from: "260101", until: "270101" });
  writeFileSync(tlsCert, cert);
  const problemAt = (time: string) => {
    vi.setSystemTime(new Date(time));
    return certificateProblem({ ...REACH, tlsCert });
  };
  expect(problemAt("2025-12-31T23:59:59Z")).toMatch(
    /crt is valid only from Jan {2}1 .* 2026 .*set this machine/,
  );
  expect(problemAt("2026-01-01T00:00:00Z")).toBeUndefined();
  expect(problemAt("2027-01-01T00:00:00Z")).toBeUndefined();
  expect(problemAt("2027-01-01T00:00:01Z")).toMatch(/crt has expired on Jan {2}1 .* 2027/);
  expect(certificateProblem(REACH)).toBeUndefined();
});

test("TLS is used where it is asked for, or any of its files is named", () => {
  const folder = temporaryFolder(onTestFinished);
  const { cert, key, ca } = createAuthority("authority").issue("me");
  const write = (name: string, text: string) => {
    writeFileSync(join(folder, name), text);
    return join(folder, name);
  };
  const [tlsCert, tlsKey, tlsCa] = [write("crt", cert), write("key", key), write("ca", ca)];
  expect(readClientTls(REACH)).toBeUndefined();
  expect(readClientTls({ ...REACH, tls: true })).toBeDefined();
  expect(readClientTls({ ...REACH, tlsCa })).toMatchObject({ ca });
  expect(readClientTls({ ...REACH, tlsCa, tlsCert, tlsKey })).toMatchObject({ ca, cert, key });
  for (const half of [{ tlsCert }, { tlsKey }, { tlsCa: join(folder, "none") }]) {
    expect(() => readClientTls({ ...REACH, ...half })).toThrow(expect.objectContaining({ exitStatus: 2 }));
  }
});
