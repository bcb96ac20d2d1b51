// How commands read the client's token and certificates.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterEach, expect, test, vi } from "vitest";
import { certificateProblem, readAgain, readClientTls, readToken } from "../../src/cli/client-files.js";
import { createToken } from "../../src/server/services/access/access-tokens.js";
import { createAuthority } from "../raft/transport/support/certificates.js";
import { temporaryFolder } from "../support/temporary-folder.js";

afterEach(() => {
  vi.useRealTimers();
  vi.unstubAllEnvs();
});

const REACH = { endpoints: ["h:1"], deadlineMs: 1_000 };

test("a certificate is accepted for exactly its validity period", () => {
  const tlsCert = join(temporaryFolder(), "crt");
  const { cert } = createAuthority("authority").issue("me", { from: "260101", until: "270101" });
  writeFileSync(tlsCert, cert);
  const problemAt = (time: string) => {
    vi.setSystemTime(new Date(time));
    return certificateProblem({ ...REACH, tlsCert });
  };
  expect(problemAt("2025-12-31T23:59:59Z")).toMatch(
    /crt is not valid before Jan {2}1 .* 2026 .*correct this host/,
  );
  expect(problemAt("2026-01-01T00:00:00Z")).toBeUndefined();
  expect(problemAt("2027-01-01T00:00:00Z")).toBeUndefined();
  expect(problemAt("2027-01-01T00:00:01Z")).toMatch(/crt expired on Jan {2}1 .* 2027/);
  expect(certificateProblem(REACH)).toBeUndefined();
});

test("TLS is used if it is requested or any TLS file is given", () => {
  const folder = temporaryFolder();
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

test("a file is reread at most every 200 ms, keeping the last value on an error", () => {
  vi.useFakeTimers({ toFake: ["performance"] });
  const readAtMs: number[] = [];
  let content: string | undefined = "first";
  const current = readAgain(() => {
    readAtMs.push(performance.now());
    if (content === undefined) throw new Error("it is being replaced");
    return content;
  });
  for (const [laterMs, inFile, expected] of [
    [199, "second", "first"],
    [1, "second", "second"],
    [199, "third", "second"],
    [1, undefined, "second"],
    [199, "third", "second"],
    [1, "third", "third"],
  ] as const) {
    vi.advanceTimersByTime(laterMs);
    content = inFile;
    expect(current(), `at ${performance.now()} ms`).toBe(expected);
  }
  expect(readAtMs).toEqual([0, 200, 400, 600]);
});

test("the token comes from the file, then the environment, unless it is disabled", () => {
  const [inFile = "", inVariable = ""] = ["file", "variable"].map(
    (name) => createToken(name, ["client"]).token,
  );
  const tokenFile = join(temporaryFolder(), "token");
  // PowerShell writes files this way.
  writeFileSync(tokenFile, `\uFEFF${inFile}\r\n`, "utf16le");
  const tokens = () =>
    [{}, { tokenFile: "" }, { tokenFile }, { tokenFile, withoutToken: true }].map((options) =>
      readToken({ ...REACH, ...options }),
    );
  vi.stubEnv("PLACEMENT_CENTER_TOKEN", "");
  expect(tokens()).toEqual([undefined, undefined, inFile, undefined]);
  vi.stubEnv("PLACEMENT_CENTER_TOKEN", `${inVariable}\n`);
  expect(tokens()).toEqual([inVariable, inVariable, inFile, undefined]);
  writeFileSync(tokenFile, "");
  expect(tokens).toThrow(
    expect.objectContaining({ exitStatus: 2, message: expect.stringMatching(/^\S*token: it has no token/) }),
  );
});

test("text around a certificate may be in any encoding", () => {
  const tlsCa = join(temporaryFolder(), "ca");
  const { ca, cert } = createAuthority("authority").issue("me", { until: "210101" });
  writeFileSync(tlsCa, `für uns\n${ca}`, "latin1");
  expect(readClientTls({ ...REACH, tlsCa })).toMatchObject({ ca: expect.stringContaining(ca) });
  writeFileSync(tlsCa, `für mich\n${cert}`, "latin1");
  expect(certificateProblem({ ...REACH, tlsCert: tlsCa })).toMatch(/expired on/);
});
