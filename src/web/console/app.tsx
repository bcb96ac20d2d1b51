// The root component. Identifies the user, then shows the console that this node serves.

import { Code, ConnectError } from "@connectrpc/connect";
import { useCallback, useEffect, useRef, useState } from "preact/hooks";
import { access, isOutOfReach, isTransient, messageOf } from "./calls.js";
import { ClusterConsole } from "./cluster-console.js";
import { GroupsConsole } from "./groups/groups-console.js";
import { dropDrafts } from "./keys/drafts.js";
import { Login } from "./login.js";
import { pause } from "./parts/use-polled.js";
import { takeLoginRequest } from "./router.js";
import {
  forgetToken,
  isUnauthenticated,
  onUnauthenticated,
  type Rights,
  rightsOf,
  storedToken,
} from "./session.js";

type Session =
  | { readonly kind: "loading" }
  | { readonly kind: "loggedOut"; readonly why: string }
  | { readonly kind: "failed"; readonly why: string; readonly isTransient: boolean }
  | { readonly kind: "loggedIn"; readonly rights: Rights };

/** The node marks its HTML page if it hosts many groups instead of a store. */
const HAS_GROUPS = document.documentElement.dataset["groups"] !== undefined;

const WHY_LOG_IN = "Log in with a token to see the data.";
const NOT_THE_LOCAL_TOKEN = "That is not the local token of this node.";

export function App() {
  const [session, setSession] = useState<Session>({ kind: "loading" });
  /** True if part of the console is available without a token. */
  const [isGuest, setGuest] = useState(false);
  const [hasLocalToken, setHasLocalToken] = useState(false);
  /** Aborts the latest login attempt. Results of earlier attempts belong to a different token. */
  const loginAttempt = useRef<AbortController | undefined>(undefined);
  /** The token name of the user who owns the drafts. Undefined until a user has been identified. */
  const author = useRef<string | undefined>(undefined);
  const askForToken = useCallback(() => setSession({ kind: "loggedOut", why: WHY_LOG_IN }), []);
  /** @param isNew true if the user has just typed the token */
  const enter = useCallback(
    async (isNew = false) => {
      loginAttempt.current?.abort();
      loginAttempt.current = new AbortController();
      const { signal } = loginAttempt.current;
      const wantsLogin = takeLoginRequest();
      try {
        const rights = rightsOf(await access.whoAmI({}, { signal }));
        // Keep the drafts only if the same user logs in again.
        if (author.current !== rights.tokenName) dropDrafts();
        author.current = rights.tokenName;
        const seesPages = rights.seesCluster || rights.seesKeys;
        setGuest(rights.canLogIn && seesPages);
        setHasLocalToken(rights.hasLocalToken);
        // Such a node takes an unknown token for none, because the header may be meant for the application.
        const isWrongToken = rights.hasLocalToken && rights.canLogIn && storedToken() !== undefined;
        if (isWrongToken) {
          forgetToken();
          setSession({ kind: "loggedOut", why: NOT_THE_LOCAL_TOKEN });
        } else if (rights.canLogIn && (wantsLogin || !seesPages)) askForToken();
        else setSession({ kind: "loggedIn", rights });
      } catch (error) {
        if (signal.aborted) return;
        const isLoggedOut = isUnauthenticated(error);
        if (isLoggedOut && isNew) forgetToken();
        setSession(
          isLoggedOut
            ? { kind: "loggedOut", why: whyLogIn(error) }
            : { kind: "failed", why: whyClosed(error), isTransient: isTransient(error) },
        );
      }
    },
    [askForToken],
  );
  useEffect(() => {
    void enter();
    return () => loginAttempt.current?.abort();
  }, [enter]);
  useEffect(() => {
    if (session.kind !== "failed" || !session.isTransient) return;
    const end = new AbortController();
    void pause(end.signal).then(() => {
      if (!end.signal.aborted) void enter();
    });
    return () => end.abort();
  }, [session]);
  useEffect(
    () =>
      onUnauthenticated((refusal) =>
        setSession((before) =>
          before.kind === "loggedIn" ? { kind: "loggedOut", why: whyLogIn(refusal) } : before,
        ),
      ),
    [],
  );
  const enterWithoutToken = () => {
    forgetToken();
    // Hide everything that the token gave access to, however long the node takes to respond.
    setSession({ kind: "loading" });
    void enter();
  };
  const leave = () => {
    dropDrafts();
    enterWithoutToken();
  };
  if (session.kind === "loading") return <p class="loading">Connecting to the node …</p>;
  if (session.kind === "loggedOut") {
    // A stored token that is no longer valid may be the only reason for the refusal.
    const canDoWithout = isGuest || storedToken() !== undefined;
    return (
      <Login
        why={session.why}
        hasLocalToken={hasLocalToken}
        onToken={() => enter(true)}
        onCancel={canDoWithout ? enterWithoutToken : undefined}
      />
    );
  }
  if (session.kind === "failed") {
    return (
      <main class="login">
        <div class="panel">
          <h1>This node cannot be used from here</h1>
          <p>{session.why}</p>
          <button type="button" onClick={() => void enter()}>
            Try again
          </button>
        </div>
      </main>
    );
  }
  const props = { rights: session.rights, onLogIn: askForToken, onLeave: leave };
  return HAS_GROUPS ? <GroupsConsole {...props} /> : <ClusterConsole {...props} />;
}

/** Returns the node's message without its advice about headers, which is meant for programs. */
function whyLogIn(error: unknown): string {
  return messageOf(error).replace(/(:|, and) send the header.*$/s, ".");
}

function whyClosed(error: unknown): string {
  if (isOutOfReach(error) || ConnectError.from(error).code !== Code.PermissionDenied) return messageOf(error);
  return "It accepts only browsers with a certificate that was signed by the cluster's CA. Import one into this browser, and load the page again.";
}
