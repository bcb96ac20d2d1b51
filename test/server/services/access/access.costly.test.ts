// Tests the access rules in isolation: roles, caller identity, the tokens file, metrics and logging. The callers are fake;
// test/store/access.cluster.test.ts uses real ones.

import type { DescMethod } from "@bufbuild/protobuf";
import { Code, type ConnectError } from "@connectrpc/connect";
import { describe, expect, test } from "vitest";
import { Election } from "../../../../src/gen/etcd/election_pb.js";
import { Lock } from "../../../../src/gen/etcd/lock_pb.js";
import { Auth, Cluster, KV, Lease, Maintenance, Watch } from "../../../../src/gen/etcd/rpc_pb.js";
import { Health } from "../../../../src/gen/grpc/health/v1/health_pb.js";
import { ServerReflection } from "../../../../src/gen/grpc/reflection/v1/reflection_pb.js";
import { ServerReflection as ServerReflectionAlpha } from "../../../../src/gen/grpc/reflection/v1alpha/reflection_pb.js";
import { AccessService } from "../../../../src/gen/raftnode/access_pb.js";
import { RaftAdminService } from "../../../../src/gen/raftnode/admin_pb.js";
import { RaftClientService } from "../../../../src/gen/raftnode/client_pb.js";
import { ErrorDetail_Outcome } from "../../../../src/gen/raftnode/common_pb.js";
import { RaftHostService } from "../../../../src/gen/raftnode/host_pb.js";
import { KvService } from "../../../../src/gen/raftnode/kv_pb.js";
import { RaftMetricsService } from "../../../../src/gen/raftnode/metrics_pb.js";
import { PlacementCenterService } from "../../../../src/gen/service_pb.js";
import { errorDetail } from "../../../../src/protocol/connect-errors.js";
import { AccessControl, type AccessControlOptions } from "../../../../src/server/services/access/access.js";
import { ACCESS_ROLES, methodName, rolesFor } from "../../../../src/server/services/access/access-policy.js";
import { callerView } from "../../../../src/server/services/access/access-service.js";
import {
  AccessConfigInvalid,
  createToken,
  parseTokenFile,
  parseTokens,
  TokenTable,
  tokenLines,
} from "../../../../src/server/services/access/access-tokens.js";
import type { Caller, StoreUsers } from "../../../../src/server/services/access/authenticator.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";
import { RecordingLogger } from "../../../raft/transport/support/doubles.js";

const SERVICES = [
  KvService,
  RaftClientService,
  RaftMetricsService,
  RaftAdminService,
  PlacementCenterService,
  Health,
  KV,
  Watch,
  Lease,
  Cluster,
  Maintenance,
  Lock,
  Election,
  Auth,
  AccessService,
  RaftHostService,
];
const tokens = Object.fromEntries(ACCESS_ROLES.map((role) => [role, createToken(`a-${role}`, [role])]));
const table = new TokenTable(Object.values(tokens));

function control(options: Partial<AccessControlOptions> = {}) {
  const logger = new RecordingLogger();
  const clock = new ManualClock();
  const access = new AccessControl({ tokens: table, anonymous: false, logger, clock, ...options });
  return { access, logger, clock };
}

const REMOTE: Caller = {
  remoteAddress: "10.0.0.9",
  isLocal: false,
  isCertified: false,
  isPeer: false,
  authorization: undefined,
};
const LOCAL: Caller = { ...REMOTE, remoteAddress: "127.0.0.1", isLocal: true };
const CERTIFIED: Caller = { ...REMOTE, isCertified: true };
const PEER: Caller = { ...CERTIFIED, isPeer: true };

function holder(role: string, caller = REMOTE): Caller {
  return { ...caller, authorization: `Bearer ${tokens[role]?.token}` };
}

/** Returns `accepted` or the name of the error code. */
function authorize(access: AccessControl, method: DescMethod, caller: Caller): string {
  try {
    access.authorizeCall(method, caller);
    return "accepted";
  } catch (error) {
    const { code } = error as ConnectError;
    expect(errorDetail(error)?.reason).toBe(
      code === Code.Unauthenticated ? "unauthenticated" : "permissionDenied",
    );
    return Code[code];
  }
}

function allowedMethods(access: AccessControl, caller: Caller): string[] {
  return SERVICES.flatMap(({ methods }) => methods)
    .filter((method) => authorize(access, method, caller) === "accepted")
    .map((method) => methodName(method).replace(/^.*\.v1\./, ""));
}

const all = (service: (typeof SERVICES)[number]) =>
  service.methods.map((method) => methodName(method).replace(/^.*\.v1\./, ""));
const ETCD_STORE = [KV, Watch, Lease, Lock, Election].flatMap(all);
/** The method by which callers obtain a token. */
const LOGIN = [methodName(Auth.method.authenticate)];
const OPEN_TO_ALL = [
  ...all(Health),
  ...all(AccessService),
  "RaftMetricsService/Leader",
  "RaftMetricsService/Members",
  methodName(Cluster.method.memberList),
  ...LOGIN,
];
const OWN_ACCOUNT = [Auth.method.userGet, Auth.method.roleGet, Auth.method.authStatus].map(methodName);
const PROCESSES = ["RaftHostService/Groups", "RaftHostService/Processes"];
const STATUS = [methodName(Maintenance.method.status), methodName(Maintenance.method.alarm)];

describe("roles", () => {
  test.each([
    [
      "client",
      [
        ...all(KvService),
        ...all(RaftClientService),
        ...ETCD_STORE,
        ...OPEN_TO_ALL,
        ...STATUS,
        ...OWN_ACCOUNT,
      ],
    ],
    ["metrics", [...all(RaftMetricsService), ...OPEN_TO_ALL, ...STATUS, ...PROCESSES]],
    [
      "admin",
      [
        ...SERVICES.filter((service) => service !== PlacementCenterService).flatMap(all),
        "PlacementCenterService/SendRaftConfChange",
      ],
    ],
    [
      "peer",
      [
        "RaftAdminService/SkipEntryStep",
        "RaftHostService/CreateReplica",
        "RaftHostService/ProbeGroup",
        "RaftHostService/UpdateDirectory",
        ...all(RaftMetricsService),
        ...all(PlacementCenterService),
        ...OPEN_TO_ALL,
        ...PROCESSES,
      ],
    ],
  ])("the role %s grants exactly its methods", (role, rpcs) => {
    const { access } = control();
    expect(allowedMethods(access, holder(role)).sort()).toEqual([...new Set(rpcs)].sort());
    expect(access.authorizePage("/metrics", holder(role)) === undefined).toBe(
      role === "metrics" || role === "admin",
    );
  });

  test("every role grants both versions of reflection", () => {
    for (const { method } of [ServerReflection, ServerReflectionAlpha]) {
      expect(rolesFor(method.serverReflectionInfo)).toEqual(ACCESS_ROLES);
    }
  });

  test("an unlisted service requires admin unless the application overrides it", () => {
    const method = KvService.method.get;
    const foreign = { ...method, parent: { ...KvService, typeName: "shop.v1.Carts" } } as DescMethod;
    expect(rolesFor(foreign)).toEqual(["admin"]);
    expect(rolesFor(foreign, { "shop.v1.Carts": ["client", "admin"] })).toEqual(["client", "admin"]);
  });
});

describe("a store with users", () => {
  const user = { name: "u", since: 1n, limits: { text: "some", refusal: () => undefined } };
  const users: StoreUsers = {
    revision: 1n,
    find: (token) =>
      [user, { name: "root", since: 1n, limits: undefined }].find(({ name }) => name === token),
    onChange: () => () => {},
  };
  const withToken = (token: string, caller = REMOTE) => ({ ...caller, authorization: `Bearer ${token}` });
  const outcomes = (options: Partial<AccessControlOptions>, caller: Caller) => {
    const { access } = control({ users: () => users, ...options });
    const methods = [KV.method.range, RaftAdminService.method.compact, RaftMetricsService.method.metrics];
    return methods.map((method) => authorize(access, method, caller));
  };

  test("a user is a client or an administrator, with or without node tokens", () => {
    for (const options of [{}, { tokens: undefined }, { anonymous: true }]) {
      expect(outcomes(options, withToken("root"))).toEqual(["accepted", "accepted", "accepted"]);
      expect(outcomes(options, withToken("u"))).toEqual(["accepted", "PermissionDenied", "PermissionDenied"]);
      expect(outcomes(options, withToken("x"))).toEqual(Array(3).fill("Unauthenticated"));
    }
    expect(outcomes({ anonymous: true }, holder("client"))).toEqual([
      "accepted",
      "PermissionDenied",
      "PermissionDenied",
    ]);
  });

  test("a caller that had full access without a token keeps only node-level access", () => {
    const nodeLevel = ["Unauthenticated", "Unauthenticated", "accepted"];
    for (const caller of [LOCAL, CERTIFIED])
      expect(outcomes({ tokens: undefined }, caller)).toEqual(nodeLevel);
    expect(outcomes({ tokens: undefined, anonymous: true }, REMOTE)).toEqual(nodeLevel);
    expect(outcomes({ anonymous: true }, REMOTE)).toEqual(nodeLevel);
    expect(outcomes({ tokens: undefined }, REMOTE)).toEqual(Array(3).fill("Unauthenticated"));
  });

  test("an unknown token is ignored for node-level calls but rejected for the store", () => {
    const { access } = control({ users: () => users, tokens: undefined });
    const caller = withToken("x", LOCAL);
    const methods = [
      PlacementCenterService.method.sendRaftMessage,
      RaftMetricsService.method.metrics,
      KV.method.range,
      AccessService.method.whoAmI,
    ];
    expect(methods.map((method) => authorize(access, method, caller))).toEqual([
      "accepted",
      "accepted",
      "Unauthenticated",
      "Unauthenticated",
    ]);
    expect(outcomes({}, caller)).toEqual(Array(3).fill("Unauthenticated"));
  });
});

describe("authentication", () => {
  const get = KvService.method.get;
  const send = PlacementCenterService.method.sendRaftMessage;

  test("with tokens, even local callers need one, and a node's certificate grants peer", () => {
    const { access } = control();
    for (const caller of [REMOTE, LOCAL, CERTIFIED]) expect(allowedMethods(access, caller)).toEqual(LOGIN);
    expect(authorize(access, send, PEER)).toBe("accepted");
    expect(authorize(access, get, PEER)).toBe("PermissionDenied");
    expect(authorize(access, get, holder("client", PEER))).toBe("accepted");
    expect(authorize(access, RaftAdminService.method.removeNode, holder("client", PEER))).toBe(
      "PermissionDenied",
    );
  });

  test("with tokens, an invalid token is rejected from any caller", () => {
    const { access } = control();
    for (const authorization of ["Bearer pct_unknown", "Basic dTpw", "Bearer", "", tokens["admin"]?.token]) {
      for (const caller of [REMOTE, LOCAL, PEER]) {
        expect(authorize(access, get, { ...caller, authorization })).toBe("Unauthenticated");
      }
    }
    const { access: open } = control({ anonymous: true });
    expect(authorize(open, get, { ...REMOTE, authorization: "Bearer pct_unknown" })).toBe("Unauthenticated");
    expect(allowedMethods(open, REMOTE)).toHaveLength(SERVICES.flatMap(({ methods }) => methods).length);
  });

  test("the Bearer scheme is case-insensitive", () => {
    const { access } = control();
    expect(authorize(access, get, { ...REMOTE, authorization: `bearer ${tokens["client"]?.token}` })).toBe(
      "accepted",
    );
  });

  test("without tokens, only local and certified callers are accepted, unless anonymous is set", () => {
    const { access } = control({ tokens: undefined });
    for (const caller of [LOCAL, CERTIFIED, PEER, { ...LOCAL, authorization: "Bearer pct_of_others" }]) {
      expect(authorize(access, get, caller)).toBe("accepted");
      expect(access.authorizePage("/metrics", caller)).toBeUndefined();
    }
    expect(allowedMethods(access, REMOTE)).toEqual(LOGIN);
    expect(access.authorizePage("/status", REMOTE)?.message).toMatch(/--tokens.*--tls-ca.*--anonymous/);
    expect(authorize(control({ tokens: undefined, anonymous: true }).access, get, REMOTE)).toBe("accepted");
  });
});

describe("a rejection", () => {
  test("explains what is required and reports a write as not applied", () => {
    const { access } = control();
    const refused = (method: DescMethod, caller: Caller): ConnectError => {
      try {
        access.authorizeCall(method, caller);
      } catch (error) {
        return error as ConnectError;
      }
      throw new Error("the call was accepted");
    };
    const missing = refused(KvService.method.set, REMOTE);
    expect(missing.rawMessage).toMatch(/authorization: Bearer TOKEN.*--token-file/);
    expect(errorDetail(missing)?.outcome).toBe(ErrorDetail_Outcome.NOT_APPLIED);
    const denied = refused(RaftAdminService.method.removeNode, holder("client"));
    expect(denied.rawMessage).toMatch(/token a-client has the role client, and .*RemoveNode needs admin/);
    expect(errorDetail(refused(KvService.method.get, REMOTE))?.outcome).toBe(ErrorDetail_Outcome.UNSPECIFIED);
  });

  test("is always counted, and is logged at a limited rate without the token", async () => {
    const { access, logger, clock } = control();
    const secret = "pct_some-secret-of-somebody";
    for (let call = 0; call < 100; call += 1) {
      authorize(access, KvService.method.get, { ...REMOTE, authorization: `Bearer ${secret}` });
      authorize(access, RaftAdminService.method.removeNode, holder("client"));
      access.authorizePage("/metrics", REMOTE);
    }
    expect(access.refusals).toEqual([
      { reason: "unauthenticated", service: "raftnode.v1.KvService", count: 100 },
      { reason: "permissionDenied", service: "raftnode.v1.RaftAdminService", count: 100 },
      { reason: "unauthenticated", service: "page", count: 100 },
    ]);
    expect(logger.lines).toHaveLength(2);
    await clock.advance(10_000);
    authorize(access, KvService.method.get, REMOTE);
    expect(logger.lines).toHaveLength(3);
    expect(logger.lines[2]?.fields).toMatchObject({ from: "10.0.0.9", suppressed: 199 });
    expect(JSON.stringify(logger.lines)).not.toContain(secret);
  });
});

describe("token revocation", () => {
  test("ends only the streams that use the token", () => {
    const { access } = control();
    const ended: string[] = [];
    const watch = (role: string) =>
      access.authorizeCall(KvService.method.watch, holder(role))?.onWithdrawn((error) => {
        ended.push(`${role} ${Code[error.code]}`);
      });
    watch("client");
    watch("admin");
    const stop = watch("admin");
    const others = table.entries.filter(({ name }) => name !== "a-client");
    const demoted = others.map((entry) =>
      entry.name === "a-admin" ? { ...entry, roles: ["metrics"] as const } : entry,
    );
    access.replaceTokens(new TokenTable(others));
    expect(ended).toEqual(["client Unauthenticated"]);
    expect(authorize(access, KvService.method.get, holder("client"))).toBe("Unauthenticated");
    stop?.();
    access.replaceTokens(new TokenTable(demoted));
    expect(ended).toEqual(["client Unauthenticated", "admin PermissionDenied"]);
  });
});

describe("a tokens file", () => {
  const good = tokenLines(createToken("one", ["client"]));
  const withLine = (line: number, text: string) => good.with(line, text).join("\n");

  test("is parsed from the output of `token new` and contains no secret", () => {
    const made = createToken("shop", ["client", "metrics"]);
    expect(made.token).toMatch(/^pct_[A-Za-z0-9_-]{43}$/);
    const text = `# ours\n${tokenLines(made).join("\n")}\n`;
    expect(text).not.toContain(made.token);
    const read = parseTokens(text, "t");
    expect(read.find(made.token)).toEqual({
      name: "shop",
      roles: ["client", "metrics"],
      sha256: made.sha256,
    });
    expect(read.find(made.sha256)).toBeUndefined();
    expect(read.find(`${made.token}x`)).toBeUndefined();
    expect(createToken("shop", ["client"]).token).not.toBe(made.token);
  });

  test("defines each token's limits, which are reported to its holder", () => {
    const limits = [
      {},
      { prefixes: ["app/", 'a "b" \\'] },
      { readOnly: true },
      { prefixes: [""], readOnly: true },
    ];
    const made = limits.map((limit, at) => createToken(`t${at}`, ["client", "metrics"], limit));
    const read = parseTokens(made.flatMap(tokenLines).join("\n"), "t");
    const { access } = control({ tokens: read });
    for (const [at, { name, sha256, token }] of made.entries()) {
      const roles = ["client", "metrics"];
      expect(read.find(token)).toEqual({ name, roles, sha256, ...limits[at] });
      const view = callerView(access.identify({ ...REMOTE, authorization: `Bearer ${token}` }));
      expect(view).toEqual({ tokenName: name, roles, prefixes: [], readOnly: false, ...limits[at] });
    }
    const many = (count: number) => {
      const prefixes = Array.from({ length: count }, (_, at) => `${at}/`);
      return () => parseTokens(tokenLines(createToken("a", ["client"], { prefixes })).join("\n"), "t");
    };
    expect(many(64)().entries[0]?.prefixes).toHaveLength(64);
    expect(many(65)).toThrow("prefixes must be a list of 1 to 64 strings");
  });

  test.each<[string, string, RegExp]>([
    ["nothing", "", /^t: it has no \[\[token\]\].*token new/],
    ["invalid TOML", "[[token]\n", /^t, line 1, column \d+: /],
    ["an unknown top-level key", `${good.join("\n")}\n[users]\n`, /unknown key "users"/],
    ["an unknown field", `${good.join("\n")}\ntoken = "x"`, /token "one": unknown key "token"/],
    ["a name with a space", withLine(1, 'name = "a b"'), /name must be/],
    [
      "prefixes that are not a list",
      `${good.join("\n")}\nprefixes = "app/"`,
      /token "one": prefixes must be a list/,
    ],
    [
      "an empty list of prefixes",
      `${good.join("\n")}\nprefixes = []`,
      /token "one": prefixes must be a list/,
    ],
    ["a string for read_only", `${good.join("\n")}\nread_only = "yes"`, /read_only must be true or false/],
    [
      "limits for an administrator",
      `${withLine(2, 'roles = ["client", "admin"]')}\nread_only = true`,
      /do not limit the role admin/,
    ],
    ["no name", withLine(1, ""), /token 1: name must be/],
    [
      "no roles",
      withLine(2, "roles = []"),
      /token "one": roles must be a list of client, metrics, admin, peer/,
    ],
    ["an unknown role", withLine(2, 'roles = ["root"]'), /roles must be a list/],
    ["roles that are not a list", withLine(2, 'roles = "admin"'), /roles must be a list/],
    [
      "a token instead of its hash",
      withLine(3, `sha256 = "pct_${"a".repeat(43)}"`),
      /sha256 must be the 64 hex/,
    ],
    ["a duplicate name", `${good.join("\n")}\n${good.join("\n")}`, /two tokens have the name "one"/],
    [
      "one token under two names",
      `${good.join("\n")}\n${withLine(1, 'name = "two"')}`,
      /two tokens have the sha256/,
    ],
    ["a number for token", "token = 1", /no \[\[token\]\]/],
    ["a token that is not a table", "token = [1]", /token 1 is not a table/],
    ["too many tokens", "[[token]]\n".repeat(10_001), /10001 tokens, at most 10000/],
    ["too many characters", "#".repeat(5_000_000), /5000000 characters/],
  ])("is rejected with an explanation if it contains %s", (_, text, message) => {
    expect(() => parseTokens(text, "t")).toThrow(AccessConfigInvalid);
    expect(() => parseTokens(text, "t")).toThrow(message);
  });

  test("holds a token for each of 10,000 workers", () => {
    const tokens = Array.from({ length: 10_000 }, (_, at) =>
      createToken(`w${at}`, ["client"], { prefixes: [`w${at}/`] }),
    );
    const table = parseTokens(tokens.flatMap(tokenLines).join("\n"), "t");
    expect(tokens.filter(({ name, token }) => table.find(token)?.name !== name)).toEqual([]);
  });

  test("has exactly one line if it holds a single token", () => {
    const { token } = createToken("a", ["peer"]);
    expect(parseTokenFile(`${token}\n`, "f")).toBe(token);
    for (const text of ["", "short", `${token}\n${token}\n`, "with a space in it, of some length"]) {
      expect(() => parseTokenFile(text, "f")).toThrow(/^f: it has no token/);
    }
  });
});
