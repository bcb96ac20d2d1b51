// Tokens on the command line: how they are created, where commands find them, and what is reported when one is insufficient. Some
// tests use a real node with tokens and certificates.

import { execFileSync, spawn } from "node:child_process";
import { createHash } from "node:crypto";
import fs, {
  chmodSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createClient, createRouterTransport } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { afterAll, beforeAll, beforeEach, describe, expect, onTestFinished, test, vi } from "vitest";
import { withClient, withDialer } from "../../../src/cli/client-session.js";
import { Auth } from "../../../src/gen/etcd/rpc_pb.js";
import { RaftMetricsService } from "../../../src/gen/raftnode/metrics_pb.js";
import { createToken, parseTokens, tokenLines } from "../../../src/server/services/access/access-tokens.js";
import { type PlacementCenter, startPlacementCenter } from "../../../src/store/server.js";
import { createAuthority } from "../../raft/transport/support/certificates.js";
import { TestCluster } from "../../store/cluster.js";
import { freePorts } from "../../support/ports.js";
import { temporaryFolder } from "../../support/temporary-folder.js";
import { callInMemory } from "../called-nodes.js";
import { runInProcess } from "../recorded-output.js";
import { replace, systemError } from "../surroundings.js";

let folder = "";
beforeEach(() => {
  folder = temporaryFolder();
});

const ENDED_LOGIN = `${"a-_".repeat(13)}.${"b-".repeat(42)}_c\n`;

const at = (name: string): string => join(folder, name);
const withRoles = (...roles: string[]) => ["token", "new", "--name", "shop", "--role", ...roles];

describe("token new", () => {
  test("prints the token and its entry for the tokens file", async () => {
    const { status, lines, notes } = await runInProcess(...withRoles("client", "metrics"));
    expect(status).toBe(0);
    const [token = "", ...entry] = lines;
    expect(parseTokens(entry.join("\n"), "t").find(token)).toMatchObject({
      name: "shop",
      roles: ["client", "metrics"],
    });
    expect(notes).toMatch(/for the file of --tokens/);
  });

  test("limits a token to key prefixes and to reads", async () => {
    const limits = ["--prefix", "app/", "shared/", "--read-only"];
    const { lines } = await runInProcess(...withRoles("client"), ...limits);
    const [token = "", ...entry] = lines;
    expect(parseTokens(entry.join("\n"), "t").find(token)).toMatchObject({
      prefixes: ["app/", "shared/"],
      readOnly: true,
    });
    const refused = await runInProcess(...withRoles("admin"), ...limits);
    expect(refused).toMatchObject({ status: 2, lines: [] });
    expect(refused.notes).toMatch(/do not limit the role admin/);
  });

  test("writes the token with mode 0600 and appends its entry", async () => {
    writeFileSync(at("tokens.toml"), tokenLines(createToken("older", ["admin"])).join("\n"));
    const files = ["--out", at("shop.token"), "--append-to", at("tokens.toml")];
    const { status, lines } = await runInProcess(...withRoles("client"), ...files);
    expect({ status, lines }).toEqual({ status: 0, lines: [] });
    expect(statSync(at("shop.token")).mode & 0o777).toBe(0o600);
    const table = parseTokens(readFileSync(at("tokens.toml"), "utf8"), "t");
    expect(table.entries.map(({ name }) => name)).toEqual(["older", "shop"]);
    expect(table.find(readFileSync(at("shop.token"), "utf8").trim())?.name).toBe("shop");
  });

  test.each([[[]], [["--json"]]])("does not print a token that it writes to a file: %j", async (options) => {
    const { lines, notes } = await runInProcess(
      ...withRoles("client"),
      "--out",
      at("shop.token"),
      ...options,
    );
    const token = readFileSync(at("shop.token"), "utf8").trim();
    const printed = [...lines, notes].join("\n");
    expect(printed).not.toContain(token);
    expect(printed).toContain(at("shop.token"));
    expect(lines.join("\n")).toContain(createHash("sha256").update(token).digest("hex"));
  });

  test("prints only the token with --append-to, and deduplicates roles", async () => {
    const roles = withRoles("client", "metrics", "client");
    const { lines } = await runInProcess(...roles, "--append-to", at("tokens.toml"));
    const table = parseTokens(readFileSync(at("tokens.toml"), "utf8"), "t");
    expect(lines.map((token) => table.find(token)?.roles)).toEqual([["client", "metrics"]]);
  });

  test("appends to a file with non-UTF-8 comments and no final newline", async () => {
    const older = `${tokenLines(createToken("older", ["admin"])).join("\n")}\n# für alle`;
    writeFileSync(at("tokens.toml"), older, "latin1");
    expect((await runInProcess(...withRoles("client"), "--append-to", at("tokens.toml"))).status).toBe(0);
    expect(readFileSync(at("tokens.toml"), "latin1")).toContain(`${older}\n\n[`);
  });

  test("appends several entries in order", async () => {
    const names = ["first", "second", "third"];
    for (const name of names) {
      const entry = ["--name", name, "--role", "client", "--append-to", at("tokens.toml")];
      expect((await runInProcess("token", "new", ...entry)).status).toBe(0);
    }
    const table = parseTokens(readFileSync(at("tokens.toml"), "utf8"), "t");
    expect(table.entries.map(({ name }) => name)).toEqual(names);
    expect(
      readFileSync(at("tokens.toml"), "utf8")
        .split("\n\n")
        .map((entry) => entry[0]),
    ).toEqual(["[", "[", "["]);
  });

  test("leaves no token file if the entry cannot be written", async () => {
    const files = ["--out", at("shop.token"), "--append-to", at("missing/tokens.toml")];
    expect(await runInProcess(...withRoles("client"), ...files)).toMatchObject({ status: 1, lines: [] });
    expect(existsSync(at("shop.token"))).toBe(false);
    expect(await runInProcess(...withRoles("client"), ...files.slice(2))).toMatchObject({
      status: 1,
      lines: [],
      notes: expect.stringMatching(/tokens.toml cannot be used: ENOENT/),
    });
  });

  test("adds no entry and keeps the existing file if --out exists", async () => {
    writeFileSync(at("shop.token"), "an older token");
    const files = ["--out", at("shop.token"), "--append-to", at("tokens.toml")];
    expect(await runInProcess(...withRoles("client"), ...files)).toMatchObject({ status: 1, lines: [] });
    expect(readdirSync(folder)).toEqual(["shop.token"]);
    expect(readFileSync(at("shop.token"), "utf8")).toBe("an older token");
  });

  test("rejects the same file for --out and --append-to", async () => {
    const files = ["--out", at("both"), "--append-to", join(folder, ".", "x", "..", "both")];
    const { status, notes } = await runInProcess(...withRoles("client"), ...files);
    expect([status, notes]).toEqual([2, expect.stringMatching(/--out and --append-to are the same file/)]);
    expect(existsSync(at("both"))).toBe(false);
  });

  test("prints JSON with --json", async () => {
    const { lines } = await runInProcess(...withRoles("peer"), "--json");
    expect(JSON.parse(lines[0] ?? "")).toEqual({
      name: "shop",
      roles: ["peer"],
      sha256: expect.stringMatching(/^[0-9a-f]{64}$/),
      token: expect.stringMatching(/^pct_/),
    });
  });

  test("changes nothing for a duplicate name, an invalid file or an existing --out", async () => {
    const tokens = tokenLines(createToken("shop", ["admin"])).join("\n");
    writeFileSync(at("tokens.toml"), tokens);
    const taken = await runInProcess(
      ...withRoles("client"),
      "--out",
      at("shop.token"),
      "--append-to",
      at("tokens.toml"),
    );
    expect(taken).toMatchObject({ status: 1, lines: [] });
    expect(taken.notes).toMatch(/nothing was changed: .*two tokens have the name "shop"/);
    expect(existsSync(at("shop.token"))).toBe(false);
    writeFileSync(at("other"), "hello");
    for (const flag of ["--append-to", "--out"]) {
      expect(await runInProcess(...withRoles("client"), flag, at("other"))).toMatchObject({
        status: 1,
        lines: [],
      });
    }
    expect(readFileSync(at("other"), "utf8")).toBe("hello");
    expect(readFileSync(at("tokens.toml"), "utf8")).toBe(tokens);
  });

  test.each([
    [withRoles("root"), /Allowed choices are client, metrics, admin, peer/],
    [["token", "new", "--name", "a b", "--role", "client"], /1 to 64 letters/],
    [["token", "new", "--role", "client"], /--name/],
    [["token", "new", "--name", "shop"], /--role/],
    [[...withRoles("client"), "--prefix", "app/", ""], /matches every key/],
  ])("%j is a usage error", async (args, message) => {
    const { status, notes } = await runInProcess(...args);
    expect(status).toBe(2);
    expect(notes).toMatch(message);
  });
});

test("token login authenticates later commands as a user of the store", async () => {
  const cluster = await TestCluster.start(onTestFinished, 1);
  await cluster.leader();
  const auth = createClient(Auth, createGrpcTransport({ baseUrl: `http://${cluster.address(1n)}` }));
  await auth.userAdd({ name: "root", password: "secret" });
  await auth.userGrantRole({ user: "root", role: "root" });
  await auth.authEnable({});
  const reach = ["-e", cluster.address(1n)];
  const refused = await runInProcess("get", "a", ...reach);
  expect(refused).toMatchObject({ status: 1, lines: [] });
  expect(refused.notes).toMatch(/raft-node token login/);
  writeFileSync(at("password"), "secret\n");
  writeFileSync(at("wrong"), "Secret\n");
  const login = (file: string) =>
    runInProcess("token", "login", "root", "--password-file", at(file), "--out", at("token"), ...reach);
  expect(await login("wrong")).toMatchObject({ status: 2, notes: expect.stringMatching(/invalid user ID/) });
  // Operators set this for all commands, even before a token exists and after it has expired.
  vi.stubEnv("PLACEMENT_TOKEN_FILE", at("token"));
  onTestFinished(() => {
    vi.unstubAllEnvs();
  });
  expect(await login("password")).toMatchObject({ status: 0, lines: [] });
  expect(await runInProcess("put", "a", "1", ...reach)).toMatchObject({ status: 0 });
  writeFileSync(at("token"), ENDED_LOGIN);
  chmodSync(at("token"), 0o644);
  expect(await login("password")).toMatchObject({ status: 0, lines: [] });
  expect(readFileSync(at("token"), "utf8")).not.toBe(ENDED_LOGIN);
  expect(statSync(at("token")).mode & 0o777).toBe(0o600);
  expect(await runInProcess("get", "a", ...reach)).toMatchObject({ lines: ["1"] });
  const toPassword = ["--password-file", at("password"), "--out", at("password")];
  expect(await runInProcess("token", "login", "root", ...toPassword, ...reach)).toMatchObject({
    status: 1,
    notes: expect.stringMatching(/does not contain a login token/),
  });
  expect(readFileSync(at("password"), "utf8")).toBe("secret\n");
});

test("token login sends no request if the token could not be saved", async () => {
  const asked = callInMemory(() => undefined);
  onTestFinished(() => {
    vi.restoreAllMocks();
  });
  writeFileSync(at("password"), "secret\n");
  const loginTo = (out: string) =>
    runInProcess("token", "login", "root", "--password-file", at("password"), "--out", out, "-e", "h:1");
  // Overwriting these files would lose other secrets.
  writeFileSync(at("access"), `${createToken("shop", ["client"]).token}\n`);
  writeFileSync(at("before"), `keep this\n${ENDED_LOGIN}`);
  writeFileSync(at("behind"), `${ENDED_LOGIN}keep this\n`);
  for (const out of [at("missing/token"), at("access"), at("before"), at("behind")]) {
    expect((await loginTo(out)).status, out).toBe(1);
  }
  // Only regular files are read, because a pipe would never end.
  expect((await loginTo(folder)).notes).toMatch(/exists and does not/);
  // A read-only folder is faked, because permissions do not stop root.
  replace(fs, "accessSync", (_: string, mode: number) => {
    if (mode === fs.constants.W_OK) throw systemError("EACCES");
  });
  expect((await loginTo(at("token"))).notes).toMatch(/token cannot be used: EACCES/);
  expect(asked).toEqual([]);
});

test.each([
  ["secret", "secret"],
  ["secret\r\n", "secret"],
  ["\uFEFFsecret\n", "secret"],
  [" se cret\t\n", " se cret\t"],
  ["secret\n\n", "secret\n"],
])("token login strips only the final line ending from the password %j", async (text, password) => {
  const authenticate = () => ({ token: "a token" });
  const asked = callInMemory(() => createRouterTransport(({ service }) => service(Auth, { authenticate })));
  onTestFinished(() => void vi.restoreAllMocks());
  writeFileSync(at("password"), text);
  await runInProcess("token", "login", "root", "--password-file", at("password"), "-e", "h:1");
  const logins = asked.filter(({ method }) => method === "Authenticate");
  expect(logins.map(({ request }) => request)).toEqual([{ name: "root", password }]);
});

test("token login does not print a token that it writes to a file, even with --json", async () => {
  const authenticate = () => ({ token: "secret-token" });
  callInMemory(() => createRouterTransport(({ service }) => service(Auth, { authenticate })));
  onTestFinished(() => void vi.restoreAllMocks());
  writeFileSync(at("password"), "secret\n");
  const files = ["--password-file", at("password"), "--out", at("token")];
  expect(
    await runInProcess("token", "login", "root", ...files, "-e", "h:1", "--deadline-ms", "600000", "--json"),
  ).toEqual({
    status: 0,
    lines: [JSON.stringify({ user: "root", out: at("token") })],
    notes: "",
  });
  expect(readFileSync(at("token"), "utf8")).toBe("secret-token\n");
});

test("token login leaves no temporary copy if it cannot save the token", async () => {
  const authenticate = () => {
    mkdirSync(at("token"));
    return { token: "a token" };
  };
  callInMemory(() => createRouterTransport(({ service }) => service(Auth, { authenticate })));
  onTestFinished(() => void vi.restoreAllMocks());
  writeFileSync(at("password"), "secret\n");
  const files = ["--password-file", at("password"), "--out", at("token")];
  expect(await runInProcess("token", "login", "root", ...files, "-e", "h:1")).toMatchObject({
    status: 1,
    notes: expect.stringMatching(/token cannot be used: EISDIR/),
  });
  expect(readdirSync(folder).sort()).toEqual(["password", "token"]);
});

describe("commands against a cluster with tokens and certificates", () => {
  const authority = createAuthority("the cluster's authority");
  const [admin, client] = [createToken("admin", ["admin"]), createToken("client", ["client"])];
  let place = "";
  let center: PlacementCenter | undefined;
  let reach: string[] = [];
  let http = "";

  beforeAll(async () => {
    place = mkdtempSync(join(tmpdir(), "placement-center-token-"));
    const write = (name: string, text: string): string => {
      writeFileSync(join(place, name), text);
      return join(place, name);
    };
    const { cert, key, ca } = authority.issue("node");
    const caFile = write("ca.crt", ca);
    const [port = 0] = await freePorts(1);
    const listen = `127.0.0.1:${port}`;
    center = await startPlacementCenter({
      id: 1n,
      clusterId: "tokens",
      dataDir: join(place, "data"),
      listen,
      http: "127.0.0.1:0",
      members: new Map([[1n, listen]]),
      tickIntervalMs: 20,
      tls: {
        certFile: write("crt", cert),
        keyFile: write("key", key),
        caFile,
        peerNames: ["node"],
        optionalClientCertificates: true,
      },
      access: {
        tokensFile: write("tokens.toml", [admin, client].flatMap((token) => tokenLines(token)).join("\n")),
      },
    });
    await center.node.leaderKnown({ deadlineMs: 15_000 });
    http = `127.0.0.1:${center.httpAddress?.port}`;
    reach = ["-e", listen, "--tls-ca", caFile];
  });

  afterAll(async () => {
    await center?.stop();
    rmSync(place, { recursive: true, force: true });
  });

  const fileOf = ({ token }: { readonly token: string }): string => {
    writeFileSync(at("token"), `${token}\n`);
    return at("token");
  };

  test("reads the token from the file, or else from the environment", async () => {
    const put = ["put", "greeting", "hello", ...reach];
    expect(await runInProcess(...put, "--token-file", fileOf(client))).toMatchObject({ status: 0 });
    vi.stubEnv("PLACEMENT_CENTER_TOKEN", client.token);
    onTestFinished(() => {
      vi.unstubAllEnvs();
    });
    expect(await runInProcess("get", "greeting", ...reach)).toMatchObject({ status: 0, lines: ["hello"] });
    vi.stubEnv("PLACEMENT_CENTER_TOKEN", "two words");
    expect(await runInProcess("get", "greeting", ...reach)).toMatchObject({
      status: 2,
      notes: expect.stringMatching(/PLACEMENT_CENTER_TOKEN: it has no token/),
    });
    vi.stubEnv("PLACEMENT_TOKEN_FILE", fileOf(client));
    expect(await runInProcess("get", "greeting", ...reach)).toMatchObject({ status: 0 });
  });

  test("picks up a replaced token file", async () => {
    const [endpoint = "", , tlsCa = ""] = reach.slice(1);
    const tokenFile = fileOf(createToken("replaced", ["client"]));
    await withClient({ endpoints: [endpoint], deadlineMs: 20_000, tlsCa, tokenFile }, async (store) => {
      await expect(store.get("greeting")).rejects.toMatchObject({ reason: "unauthenticated" });
      fileOf(client);
      const isKnown = () =>
        store.exists("greeting").then(
          () => true,
          () => false,
        );
      await expect.poll(isKnown).toBe(true);
      // The file is briefly missing during the next replacement.
      rmSync(tokenFile);
      expect(await isKnown()).toBe(true);
    });
  });

  test("picks up replaced certificate files", async () => {
    const [endpoint = "", , caFile = ""] = reach.slice(1);
    const options = { endpoints: [endpoint], deadlineMs: 20_000, tlsCa: at("ca"), tokenFile: fileOf(client) };
    writeFileSync(options.tlsCa, createAuthority("an earlier authority").issue("node").ca);
    const now = performance.now.bind(performance);
    await withClient(options, async (store) => {
      writeFileSync(options.tlsCa, readFileSync(caFile));
      replace(performance, "now", () => now() + 1_000);
      expect(await store.exists("nothing")).toBe(false);
    });
  });

  test("uses the token and TLS when dialling a node directly", async () => {
    const [endpoint = "", , tlsCa = ""] = reach.slice(1);
    const options = { endpoints: [endpoint], deadlineMs: 20_000, tlsCa, tokenFile: fileOf(admin) };
    const { id } = await withDialer(options, (dialer) =>
      createClient(RaftMetricsService, dialer.dial(endpoint)).metrics({}),
    );
    expect(id).toBe(1n);
  });

  test.skipIf(process.platform === "win32")("reads a token from a pipe only once", async () => {
    const [endpoint = "", , tlsCa = ""] = reach.slice(1);
    const tokenFile = at("pipe");
    execFileSync("mkfifo", [tokenFile]);
    const writeToken = ({ token }: { readonly token: string }) => {
      const writer = spawn("sh", ["-c", 'echo "$0" > "$1"', token, tokenFile]);
      onTestFinished(() => void writer.kill("SIGKILL"));
    };
    const now = vi.spyOn(performance, "now");
    onTestFinished(() => now.mockRestore());
    writeToken(client);
    await withClient({ endpoints: [endpoint], deadlineMs: 20_000, tlsCa, tokenFile }, async (store) => {
      writeToken(createToken("next", ["client"]));
      const laterMs = performance.now() + 1_000;
      now.mockReturnValue(laterMs);
      await store.exists("greeting");
    });
  });

  test("reports what is missing, with a machine-readable reason", async () => {
    const none = await runInProcess("get", "greeting", ...reach, "--json");
    expect(none.status).toBe(1);
    expect(JSON.parse(none.notes)).toMatchObject({
      error: { reason: "unauthenticated", message: expect.stringMatching(/--token-file/) },
    });
    const few = await runInProcess("leader", "transfer", ...reach, "--token-file", fileOf(client));
    expect(few.notes).toMatch(/token client has the role client, and .*TransferLeader needs admin/);
    const unread = await runInProcess("get", "greeting", ...reach, "--token-file", at("nowhere"));
    expect(unread).toMatchObject({ status: 2, notes: expect.stringMatching(/cannot be read.*nowhere/) });
  });

  test.each([["status"], ["doctor"], ["get", "greeting"]])(
    "rejects invalid certificates: %s",
    async (...command) => {
      writeFileSync(at("client.crt"), "no certificate\n");
      for (const files of [
        ["--tls-cert", at("client.crt")],
        ["--tls-cert", at("client.crt"), "--tls-key", at("client.crt")],
      ]) {
        const { status, notes } = await runInProcess(...command, ...reach, ...files);
        expect(status, notes).toBe(2);
        expect(notes).toMatch(/certificate/);
      }
    },
  );

  test("reports a rejection as such, not as an unreachable node", async () => {
    expect(await runInProcess("status", ...reach)).toMatchObject({
      status: 1,
      notes: expect.stringMatching(/--token-file/),
    });
    for (const command of [["status"], ["member", "replace", "1", "--with", "2=127.0.0.1:1"]]) {
      expect(await runInProcess(...command, ...reach, "--token-file", fileOf(client))).toMatchObject({
        status: 1,
        notes: expect.stringMatching(/^error: .*the role client, and .* needs/),
      });
    }
  });

  test("doctor uses its credentials for both nodes and metrics pages", async () => {
    const doctor = ["doctor", ...reach, "--metrics", http, "--token-file"];
    const healthy = await runInProcess(...doctor, fileOf(admin));
    expect(healthy.lines.join("\n")).toMatch(/disk/);
    expect(healthy.lines.join("\n")).not.toMatch(/Unauthenticated|refused|role/);
    const refused = await runInProcess(...doctor, fileOf(client));
    expect(refused.status).toBe(1);
    expect(refused.lines.join("\n")).toMatch(/\/metrics needs metrics or admin/);
  });
});
