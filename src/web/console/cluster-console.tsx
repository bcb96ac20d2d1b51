// The console of a cluster with a single group, which replicates the built-in store or an application's state machine.

import { ClusterPage } from "./cluster/cluster-page.js";
import { type ClusterState, leaderOf, useCluster } from "./cluster/reports.js";
import { Frame, type Page } from "./frame.js";
import { KeysPage } from "./keys/keys-page.js";
import { useIsStale } from "./keys/read-fresh.js";
import { LeasesPage } from "./leases/leases-page.js";
import { OperatePage } from "./operate/operate-page.js";
import { ClosedPage } from "./parts/closed-page.js";
import { LostNode } from "./parts/lost-node.js";
import { linkTo, useRoute } from "./router.js";
import type { Rights } from "./session.js";
import { StateBrowser } from "./state/state-browser.js";

/** The node marks its HTML page if it runs an application's state machine. */
const HAS_STORE = document.documentElement.dataset["embedded"] === undefined;

const STORE_PAGES: readonly Page[] = [
  { path: "keys", name: "Keys", isOpen: ({ seesKeys }) => seesKeys },
  { path: "leases", name: "Leases and locks", isOpen: ({ seesLeases }) => seesLeases },
];
const STATE_PAGE: Page = { path: "state", name: "State", isOpen: ({ seesState }) => seesState };

const PAGES: readonly Page[] = [
  { path: "cluster", name: "Cluster", isOpen: ({ seesCluster }) => seesCluster },
  ...(HAS_STORE ? STORE_PAGES : [STATE_PAGE]),
  { path: "operate", name: "Operate", isOpen: ({ operates }) => operates },
];

export interface ConsoleProps {
  readonly rights: Rights;
  readonly onLogIn: () => void;
  readonly onLeave: () => void;
}

export function ClusterConsole(session: ConsoleProps) {
  const { rights } = session;
  const cluster = useCluster(rights.seesCluster);
  const route = useRoute();
  const isStale = useIsStale();
  const pages = PAGES.filter(({ isOpen }) => isOpen(rights));
  const page = pages.find(({ path }) => path === route.page) ?? pages[0];
  const closed = PAGES.find(({ path, isOpen }) => path === route.page && !isOpen(rights));
  const clusterId = cluster.response?.nodes.find(({ metrics }) => metrics)?.metrics?.clusterId;
  return (
    <Frame {...session} pages={pages} page={page} clusterId={clusterId}>
      {page === undefined && (
        <p class="notice">
          This token has no access here: it needs the role {HAS_STORE && "client, "}metrics or admin.
        </p>
      )}
      {page !== undefined && closed !== undefined && <ClosedPage name={closed.name} {...session} />}
      <LostNode
        polled={cluster}
        reports={cluster.response}
        shownAt={page?.path === "cluster" ? undefined : linkTo("cluster")}
      />
      {page?.path !== "cluster" && cluster.problem === undefined && (
        <ErrorNotice cluster={cluster} isStale={page?.path === "keys" && isStale} />
      )}
      {page?.path === "cluster" && <ClusterPage cluster={cluster} />}
      {page?.path === "keys" && <KeysPage selected={route.rest} rights={rights} isDown={cluster.isDown} />}
      {page?.path === "state" && (
        <StateBrowser path={route.segments} linkOf={(path) => linkTo("state", ...path)} />
      )}
      {page?.path === "operate" && <OperatePage cluster={cluster} />}
      {page?.path === "leases" && <LeasesPage mayWrite={rights.writesKeys} />}
    </Frame>
  );
}

interface ErrorNoticeProps {
  readonly cluster: ClusterState;
  /** True if the displayed data may be stale. Also works for users who may not see the cluster. */
  readonly isStale: boolean;
}

/** Warns about problems that users should know of before they act. */
function ErrorNotice({ cluster: { response }, isStale }: ErrorNoticeProps) {
  const isLed = response === undefined || leaderOf(response) !== undefined;
  if (isLed) {
    return isStale ? (
      <p class="notice bad trouble">No leader has responded: this data may be stale.</p>
    ) : null;
  }
  return (
    <p class="notice bad trouble">
      The cluster has no leader: nothing can be written, and this data may be stale.{" "}
      <a href={linkTo("cluster")}>See why</a>
    </p>
  );
}
