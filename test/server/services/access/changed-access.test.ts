// Permissions change while streams are open. Tests every combination of old rules, new rules, caller and stream.

import type { DescMethod } from "@bufbuild/protobuf";
import { Code } from "@connectrpc/connect";
import { describe, expect, test } from "vitest";
import { Health } from "../../../../src/gen/grpc/health/v1/health_pb.js";
import { RaftAdminService } from "../../../../src/gen/raftnode/admin_pb.js";
import { KvService } from "../../../../src/gen/raftnode/kv_pb.js";
import { RaftMetricsService } from "../../../../src/gen/raftnode/metrics_pb.js";
import { PlacementCenterService } from "../../../../src/gen/service_pb.js";
import { SILENT } from "../../../../src/raft/runtime/options.js";
import { AccessControl } from "../../../../src/server/services/access/access.js";
import { ACCESS_ROLES } from "../../../../src/server/services/access/access-policy.js";
import {
  createToken,
  parseTokens,
  type TokenTable,
  tokenLines,
} from "../../../../src/server/services/access/access-tokens.js";
import type { Caller, StoreUser, StoreUsers } from "../../../../src/server/services/access/authenticator.js";
import { ManualClock } from "../../../../src/testing/manual-clock.js";

/** One stream for each distinct list of required roles. */
const STREAMS: readonly DescMethod[] = [
  KvService.method.watch,
  RaftMetricsService.method.watchMetrics,
  RaftAdminService.method.downloadSnapshot,
  PlacementCenterService.method.installSnapshot,
  Health.method.watch,
];

const made = ACCESS_ROLES.map((role) => createToken(role, [role]));
const limited = createToken("limited", ["client"], { prefixes: ["app/"] });

function tableOf(...entries: Parameters<typeof tokenLines>[0][]): TokenTable {
  return parseTokens(entries.flatMap(tokenLines).join("\n"), "tokens.toml");
}

const TABLES: Readonly<Record<string, TokenTable>> = {
  "all tokens": tableOf(...made, limited),
  "one token": tableOf(...made.slice(0, 1)),
  "other roles": tableOf(...made.map((token) => ({ ...token, roles: ["metrics"] as const })), limited),
  "wider limits": tableOf(...made, { ...limited, prefixes: ["app/", "web/"] }),
  "no limits": tableOf(...made, { name: "limited", roles: ["client"], sha256: limited.sha256 }),
};

type Users = Readonly<Record<string, StoreUser["limits"]>>;

const limitsOf = (text: string) => ({ text, refusal: () => undefined });
/** Undefined means that users are disabled. */
const USERS: Readonly<Record<string, Users | undefined>> = {
  "no users": undefined,
  "two users": { root: undefined, ann: limitsOf("a/") },
  "ann has another role": { root: undefined, ann: limitsOf("b/") },
  "ann is root, root is gone": { ann: undefined },
};

/** Creates a store whose users the test can replace. */
function storeOf(first: Users | undefined) {
  let users = first;
  const store: StoreUsers = {
    get revision() {
      return users && 1n;
    },
    find: (name) =>
      users !== undefined && name in users ? { name, since: 1n, limits: users[name] } : undefined,
    onChange: () => () => {},
  };
  const replace = (next: Users | undefined): void => {
    users = next;
  };
  return { store, replace };
}

const NO_CREDENTIALS = { isLocal: false, isCertified: false, isPeer: false, authorization: undefined };
const ORIGINS: readonly Caller[] = [
  { ...NO_CREDENTIALS, remoteAddress: "10.0.0.9" },
  { ...NO_CREDENTIALS, remoteAddress: "127.0.0.1", isLocal: true },
  { ...NO_CREDENTIALS, remoteAddress: "10.0.0.8", isCertified: true },
  { ...NO_CREDENTIALS, remoteAddress: "10.0.0.7", isCertified: true, isPeer: true },
];
const PRESENTED = ["root", "ann", "unknown", ...[...made, limited].map(({ token }) => token)];
const CALLERS: readonly Caller[] = [
  ...ORIGINS,
  ...ORIGINS.slice(0, 1).flatMap((place) =>
    PRESENTED.map((token) => ({ ...place, authorization: `Bearer ${token}` })),
  ),
];

const CALLS = STREAMS.flatMap((method) => CALLERS.map((caller) => ({ method, caller })));

interface Rules {
  readonly tokens: TokenTable | undefined;
  readonly users: Users | undefined;
}

function controlOf({ tokens, users }: Rules, anonymous: boolean) {
  const { store, replace } = storeOf(users);
  const common = { anonymous, logger: SILENT, clock: new ManualClock() };
  return { access: new AccessControl({ ...common, tokens, users: () => store }), replace };
}

/** Returns the caller's effective limits, or undefined if it is rejected. */
function viewOf(access: AccessControl, method: DescMethod, caller: Caller): string | undefined {
  try {
    access.authorizeCall(method, caller);
  } catch {
    return undefined;
  }
  return `limits: ${access.identify(caller).limits?.text}`;
}

/** Tokens and users change one at a time, as in practice. A node without tokens never gains any. */
const STEADY_TOKENS = [undefined, TABLES["all tokens"]];
const STEADY_USERS = [USERS["no users"], USERS["two users"]];
const CHANGES: readonly (readonly [Rules, Rules])[] = [
  ...STEADY_TOKENS.map((tokens) => Object.values(USERS).map((users): Rules => ({ tokens, users }))),
  ...STEADY_USERS.map((users) => Object.values(TABLES).map((tokens): Rules => ({ tokens, users }))),
].flatMap(pairsOf);

/** Returns the transitions from the first item to each item, and back. */
function pairsOf<T>([first, ...others]: readonly T[]): (readonly [T, T])[] {
  if (first === undefined) return [];
  return [
    [first, first],
    ...others.flatMap(
      (other) =>
        [
          [first, other],
          [other, first],
        ] as const,
    ),
  ];
}

describe.each([false, true])("with anonymous access: %s", (anonymous) => {
  test("a stream survives a change only if its caller keeps the same permissions", () => {
    const views = new Map<Rules, readonly (string | undefined)[]>();
    const viewsOf = (rules: Rules) => {
      const known = views.get(rules);
      if (known !== undefined) return known;
      const { access } = controlOf(rules, anonymous);
      const seen = CALLS.map(({ method, caller }) => viewOf(access, method, caller));
      views.set(rules, seen);
      return seen;
    };
    const mismatches: string[] = [];
    let ended = 0;
    for (const [before, after] of CHANGES) {
      const { access, replace } = controlOf(before, anonymous);
      const ends = CALLS.map(() => 0);
      for (const [at, { method, caller }] of CALLS.entries()) {
        if (viewsOf(before)[at] === undefined) continue;
        access.authorizeCall(method, caller)?.onWithdrawn(() => {
          ends[at] = (ends[at] ?? 0) + 1;
        });
      }
      replace(after.users);
      if (after.tokens === undefined || after.tokens === before.tokens) access.authorizeStreams();
      else access.replaceTokens(after.tokens);
      // A stream must not be notified twice.
      access.authorizeStreams();
      for (const [at, { method, caller }] of CALLS.entries()) {
        const [then, now] = [viewsOf(before)[at], viewsOf(after)[at]];
        const expected = then === undefined || then === now ? 0 : 1;
        ended += expected;
        if (ends[at] !== expected)
          mismatches.push(`${method.name} ${JSON.stringify(caller)}: ${ends[at]} ends`);
      }
    }
    expect(mismatches).toEqual([]);
    expect(ended).toBeGreaterThan(50);
  });
});

test("a stream that has ended is not notified of changes", () => {
  const { access, replace } = controlOf({ tokens: undefined, users: undefined }, true);
  const [caller] = CALLERS;
  if (caller === undefined) throw new Error("there are no callers");
  const notified: string[] = [];
  const watch = (name: string) =>
    access
      .authorizeCall(KvService.method.watch, caller)
      ?.onWithdrawn(({ code }) => notified.push(`${name}: ${Code[code]}`));
  const stop = watch("closed");
  watch("open");
  stop?.();
  replace({});
  access.authorizeStreams();
  expect(notified).toEqual(["open: Unauthenticated"]);
});
