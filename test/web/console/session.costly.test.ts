// Tests logging in to the console, token storage, permissions, and reads without a leader.

import { create } from "@bufbuild/protobuf";
import { Code, ConnectError, type ConnectRouter } from "@connectrpc/connect";
import { h } from "preact";
import { expect, test, vi } from "vitest";
import { AccessService, WhoAmIResponseSchema } from "../../../src/gen/raftnode/access_pb.js";
import { ReadConsistency } from "../../../src/gen/raftnode/common_pb.js";
import { KvService } from "../../../src/gen/raftnode/kv_pb.js";
import { RaftMetricsService, Role } from "../../../src/gen/raftnode/metrics_pb.js";
import { toConnectError } from "../../../src/protocol/connect-errors.js";
import { RaftNodeError } from "../../../src/raft/runtime/errors.js";
import { openConsole, openPage, outOfReach } from "./support/console-page.js";
import { all } from "./support/dom.js";

/** A single-node cluster. */
const alone = { id: 1n, membership: { members: [{ id: 1n, address: "h:1" }], index: 1n } };

/** Accepts only the token "right". */
const guarded = (router: ConnectRouter) => {
  router.service(AccessService, {
    whoAmI: (_, { requestHeader }) => {
      if (requestHeader.get("authorization") === "Bearer right") return { tokenName: "me", roles: ["peer"] };
      throw new ConnectError("this node requires a token: send the header `x`", Code.Unauthenticated);
    },
  });
};

test("stores a valid token for as long as requested, and discards an invalid one", async () => {
  const page = await openConsole(guarded);
  await page.says("This node requires a token.");
  const logIn = async (token: string) => {
    await page.enter("Token", token);
    await page.press("Log in");
  };
  const kept = () =>
    [sessionStorage, localStorage].map((storage) => storage.getItem("placement-center-token"));
  await logIn("wrong");
  await page.until(() => (kept().every((token) => token === null) && page.calls.length > 1) || undefined);
  await page.says("This node requires a token.");
  await logIn(" right ");
  await page.says("Log out");
  expect(kept()).toEqual(["right", null]);
  await page.press("Log out");
  await page.says("This node requires a token.");
  expect(kept()).toEqual([null, null]);
  all("input")
    .find((input) => input.getAttribute("type") === "checkbox")
    ?.click();
  await logIn("right");
  await page.says("Log out");
  expect(kept()).toEqual([null, "right"]);
  await page.press("Log out");
  await logIn("cut off…");
  await page.says("Invalid token: copy the whole token and try again.");
});

test("can continue without a token, and ignores late responses for an earlier token", async () => {
  const page = await openConsole((router) => {
    router.service(AccessService, {
      whoAmI: (_, { requestHeader }) => {
        if (requestHeader.has("authorization")) throw new ConnectError("unknown token", Code.Unauthenticated);
        return { roles: ["metrics"] };
      },
    });
  });
  const without = "Continue without a token";
  await page.press("Log in");
  await page.press(without);
  await page.press("Log in");
  await page.enter("Token", "old");
  let respondLate = () => {};
  page.intercept(async (method, respond) => {
    if (method === "WhoAmI") {
      await new Promise<void>((resolve) => {
        respondLate = resolve;
      });
    }
    return respond();
  });
  await page.press("Log in");
  await page.says("Connecting to the node …");
  page.intercept(undefined);
  await page.press(without);
  await page.says("Playground");
  respondLate();
  await page.wait(100);
  expect(page.text()).toContain("Playground");
  expect(sessionStorage.getItem("placement-center-token")).toBeNull();

  // A stored token that is no longer valid, as on the next day.
  sessionStorage.setItem("placement-center-token", "old");
  page.show(null);
  const { App } = await import("../../../src/web/console/app.js");
  page.show(h(App, {}));
  await page.says("Unknown token.");
  await page.press(without);
  await page.says("Playground");
});

test("logging out hides the token's data at once, even if the node does not respond", async () => {
  const page = await openConsole(guarded);
  await page.enter("Token", "right");
  await page.press("Log in");
  await page.says("This token has no access here");
  page.intercept(() => new Promise(() => {}));
  await page.press("Log out");
  await page.hides("This token has no access here");
  await page.says("The request timed out.");
  // The console retries automatically.
  page.intercept(undefined);
  await page.says("This node requires a token.");
});

test("a revoked token leads to the login page, but a denied request does not", async () => {
  let refusal: ConnectError | undefined;
  const page = await openConsole((router) => {
    router.service(AccessService, { whoAmI: () => ({ tokenName: "t", roles: ["metrics"] }) });
    router.service(RaftMetricsService, {
      cluster: () => {
        if (refusal !== undefined) throw refusal;
        return { id: 1n, nodes: [{ id: 1n, metrics: { ...alone, clusterId: "shop", role: Role.LEADER } }] };
      },
    });
  });
  await page.until(() => document.title === "Cluster · shop" || undefined);
  refusal = new ConnectError("this token may not do that", Code.PermissionDenied);
  await page.says("This token may not do that. This data is as of");
  refusal = new ConnectError("this token was withdrawn", Code.Unauthenticated);
  await page.says("This token was withdrawn.");
  expect(document.title).toBe("placement center");
  expect(page.text()).not.toContain("shop");
});

test("an expired login prompts on every page, and keeps drafts only for the same user", async () => {
  let tokenName = "ann";
  let hasExpired = false;
  let endStream = (_: unknown) => {};
  const requireLogin = () => {
    if (hasExpired)
      throw new ConnectError("your login has ended, and send the header `x`", Code.Unauthenticated);
    return {};
  };
  const page = await openConsole((router) => {
    router.service(AccessService, { whoAmI: () => ({ tokenName, roles: ["client"] }) });
    router.service(KvService, {
      range: () => ({}),
      leases: requireLogin,
      watch: async function* (_, { signal }) {
        yield {};
        await new Promise((resolve) => {
          signal.addEventListener("abort", resolve);
          endStream = resolve;
        });
        requireLogin();
      },
    });
  }, "#/keys");
  const logInAgain = async () => {
    await page.says("Your login has ended.");
    hasExpired = false;
    await page.enter("Token", "new");
    await page.press("Log in");
  };
  await page.says("listening");
  hasExpired = true;
  endStream(undefined);
  await logInAgain();
  await page.press("New");
  await page.enter("Value", "begun by Ann");
  for (const [name, draft] of [
    ["ann", "begun by Ann"],
    ["bob", ""],
  ] as const) {
    tokenName = name;
    location.hash = "#/leases";
    hasExpired = true;
    await logInAgain();
    location.hash = "#/keys";
    await page.press("New");
    expect(all("textarea")[0]?.value).toBe(draft);
  }
});

test("every page warns when there is no leader or the node is unreachable", async () => {
  let role = Role.UNSPECIFIED;
  const page = await openConsole((router) => {
    router.service(AccessService, { whoAmI: () => ({ tokenName: "t", roles: ["admin"] }) });
    router.service(RaftMetricsService, {
      cluster: () => {
        if (role === Role.UNSPECIFIED) throw new ConnectError("it is starting", Code.Unavailable);
        return { id: 1n, nodes: [{ id: 1n, metrics: { ...alone, role } }] };
      },
    });
  }, "#/operate");
  await page.says("It is starting. See why");
  expect(page.text()).not.toContain("Querying the nodes");
  role = Role.FOLLOWER;
  await page.says("The cluster has no leader: nothing can be written, and this data may be stale. See why");
  role = Role.LEADER;
  await page.hides("See why");
  page.intercept(outOfReach);
  await page.says("The node does not respond. See why");
  await page.press("See why");
  await page.says("The node does not respond. This data is as of");
});

test("keeps the token and theme in memory when browser storage is blocked", async () => {
  const page = await openPage(guarded);
  const refuse = () => {
    throw new Error("the user has forbidden it");
  };
  for (const place of ["sessionStorage", "localStorage"])
    vi.stubGlobal(place, { getItem: refuse, setItem: refuse, removeItem: refuse });
  const { applyStoredTheme } = await import("../../../src/web/console/theme-switch.js");
  const { App } = await import("../../../src/web/console/app.js");
  applyStoredTheme();
  page.show(h(App, {}));
  await page.enter("Token", "right");
  await page.press("Log in");
  await page.press("Colours: system");
  await page.press("Colours: light");
  delete document.documentElement.dataset["theme"];
  applyStoredTheme();
  expect(document.documentElement.dataset["theme"]).toBe("dark");
  await page.press("Colours: dark");
  await page.press("Log out");
  await page.says("This node requires a token.");
});

test("retries an unreachable node, and applies the chosen theme", async () => {
  const page = await openConsole((router) => {
    router.service(AccessService, { whoAmI: () => ({ tokenName: "t", roles: ["peer"] }) });
  });
  page.intercept(outOfReach);
  await page.says("This node cannot be used from here");
  await page.says("The node does not respond.");
  page.intercept(undefined);
  await page.press("Try again");
  await page.says("This token has no access here");
  for (const [now, next, applied] of [
    ["system", "light", "light"],
    ["light", "dark", "dark"],
    ["dark", "system", undefined],
  ]) {
    await page.press(`Colours: ${now}`);
    expect([localStorage.getItem("theme"), document.documentElement.dataset["theme"]]).toEqual([
      next,
      applied,
    ]);
  }
});

test("permissions follow the token's roles and limits and the console's mode", async () => {
  await openPage(() => {});
  const { rightsOf } = await import("../../../src/web/console/session.js");
  const offered = (roles: string[], limits: { prefixes?: string[]; readOnly?: boolean } = {}) => {
    const rights = rightsOf(create(WhoAmIResponseSchema, { tokenName: "t", roles, ...limits }));
    return Object.entries(rights).flatMap(([name, value]) => (value === true ? [name] : []));
  };
  const client = ["seesKeys", "seesLeases", "writesKeys"];
  const all = ["seesCluster", ...client, "operates", "seesState"];
  expect(offered(["admin"])).toEqual(all);
  expect(offered(["client"])).toEqual(client);
  expect(offered(["metrics"])).toEqual(["seesCluster"]);
  expect(offered(["peer"])).toEqual([]);
  expect(offered(["client"], { readOnly: true })).toEqual(["seesKeys", "seesLeases"]);
  expect(offered(["client"], { prefixes: ["a/"] })).toEqual(["seesKeys", "writesKeys"]);
  const canLogIn = (roles: string[]) => rightsOf(create(WhoAmIResponseSchema, { roles })).canLogIn;
  expect(
    ["metrics", "client", "admin"].filter((role) => canLogIn([role])),
    "the roles that are offered a login",
  ).toEqual(["metrics", "client"]);
  document.documentElement.dataset["mode"] = "read-only";
  expect(offered(["admin"])).toEqual([
    "seesCluster",
    "seesKeys",
    "seesLeases",
    "seesState",
    "isReadOnlyConsole",
  ]);
});

test("falls back to serializable reads without a leader, and tries again after 10 s", async () => {
  const page = await openPage(() => {});
  // An early time makes the module's fallback period expire before the next test begins.
  vi.setSystemTime(0);
  const { leaderHasResponded, readFresh } = await import("../../../src/web/console/keys/read-fresh.js");
  const { LINEARIZABLE, SERIALIZABLE } = ReadConsistency;
  const noLeaderHint = { leaderId: undefined, leaderAddress: undefined };
  const noLeader = toConnectError(new RaftNodeError("noLeader", "no leader"), "read", noLeaderHint);
  const late = new ConnectError("late", Code.DeadlineExceeded);
  const refused = new ConnectError("no", Code.PermissionDenied);
  let problem: Error | undefined;
  const levelsRead = async () => {
    const levels: ReadConsistency[] = [];
    const read = async (consistency: ReadConsistency) => {
      levels.push(consistency);
      if (problem !== undefined && (consistency === LINEARIZABLE || problem === refused)) throw problem;
      return "read";
    };
    return [await readFresh(read).catch((error: unknown) => error), ...levels];
  };
  expect(await levelsRead()).toEqual(["read", LINEARIZABLE]);
  for (problem of [noLeader, late]) {
    expect(await levelsRead()).toEqual(["read", LINEARIZABLE, SERIALIZABLE]);
    await page.wait(9_900);
    expect(await levelsRead()).toEqual(["read", SERIALIZABLE]);
    await page.wait(200);
  }
  // After a successful write, the user must be able to read it.
  problem = noLeader;
  expect(await levelsRead()).toEqual(["read", LINEARIZABLE, SERIALIZABLE]);
  leaderHasResponded();
  problem = refused;
  expect(await levelsRead()).toEqual([refused, LINEARIZABLE]);
  problem = undefined;
  expect(await levelsRead()).toEqual(["read", LINEARIZABLE]);
});

test("a link round-trips any key name", async () => {
  const page = await openPage(() => {});
  const { linkTo, useRoute } = await import("../../../src/web/console/router.js");
  expect(linkTo("keys")).toBe("#/keys");
  page.show(h(() => JSON.stringify(useRoute()), {}));
  // Navigate at once, before the page has added its listener.
  const rest = "a/b c%20#?ü\n";
  location.hash = linkTo("keys", rest);
  await page.says(JSON.stringify({ page: "keys", query: "", rest, segments: [rest] }));
  location.hash = linkTo("cluster");
  await page.says(JSON.stringify({ page: "cluster", query: "", rest: "", segments: [] }));
  // A user can type an invalid escape.
  location.hash = "#/keys/100%";
  await page.says(JSON.stringify({ page: "keys", query: "", rest: "100%", segments: ["100%"] }));
});
