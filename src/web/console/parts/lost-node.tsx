// The notice that the page has lost its node. It links the other consoles, and continues on one of them if it can.

import { useEffect } from "preact/hooks";
import type { ProcessReport } from "../../../gen/raftnode/host_pb.js";
import type { NodeReport } from "../../../gen/raftnode/metrics_pb.js";
import { LOGIN_QUERY } from "../router.js";
import { storedToken } from "../session.js";
import { AsOf } from "./as-of.js";
import { pageHolds } from "./page-holds.js";
import type { Polled } from "./use-polled.js";

/** Several polls fit into this time, so that one failure does not move the page. */
const PATIENCE_MS = 3_000;
const LOOPBACK = /^(localhost|127\.[\d.]+|\[::1\])$/;

export interface LostNodeProps {
  readonly polled: Polled<unknown>;
  /** The latest response of `polled`. */
  readonly reports: Reports | undefined;
  /** The link to the page that shows the reports, unless this page does. */
  readonly shownAt?: string | undefined;
}

export function LostNode({ polled, reports, shownAt }: LostNodeProps) {
  // The browser stores a token for one origin, so another console would show only its login form.
  const hasToken = storedToken() !== undefined;
  const mayMove = polled.isDown && !hasToken && reports !== undefined;
  const origins = mayMove ? reachableConsoles(reports, location.origin).map(({ origin }) => origin) : [];
  useMove(origins);
  if (polled.problem === undefined) return null;
  const others = reports === undefined ? [] : otherConsoles(reports);
  const links = others.map(({ id, origin }, at) => (
    <span key={`${id}`}>
      {at > 0 && " or "}
      <a href={samePageAt(origin, hasToken ? LOGIN_QUERY : "")}>node {`${id}`}</a>
    </span>
  ));
  const advice =
    links.length === 0 ? undefined : (
      <>
        {hasToken ? "Log in" : "Continue"} on {links}.{origins.length > 0 && <Holds />}
      </>
    );
  if (shownAt === undefined)
    return (
      <div class="trouble">
        <AsOf polled={polled}>{advice}</AsOf>
      </div>
    );
  return (
    <p class="notice bad trouble">
      {polled.problem} {advice ?? <a href={shownAt}>See why</a>}
    </p>
  );
}

/** Says what keeps the page from moving. Each failed poll renders it again. */
function Holds() {
  return (
    <>
      {pageHolds().map(({ what, link }) => (
        <span key={what}>
          {" "}
          This page stays here to keep {link === undefined ? what : <a href={link}>{what}</a>}.
        </span>
      ))}
    </>
  );
}

/** Replaces the last report of the lost node, which must not seem to run. */
export function asSilent<Report extends NodeReport | ProcessReport>(report: Report): Report {
  return { ...report, metrics: undefined, problem: "this browser cannot reach it" };
}

/** Opens this page at the first origin that responds, as soon as nothing is lost. A hidden page waits, because its node may come back. */
function useMove(origins: readonly string[]): void {
  useEffect(() => {
    if (origins.length === 0) return;
    let isWanted = true;
    const mayMove = (): boolean =>
      isWanted && pageHolds().length === 0 && document.visibilityState === "visible";
    const timer = setInterval(async () => {
      const origin = mayMove() ? await firstResponding(origins) : undefined;
      if (origin === undefined || !mayMove()) return;
      isWanted = false;
      location.assign(samePageAt(origin));
    }, PATIENCE_MS);
    return () => {
      isWanted = false;
      clearInterval(timer);
    };
  }, [origins.join()]);
}

async function firstResponding(origins: readonly string[]): Promise<string | undefined> {
  const probes = origins.map(responds);
  for (const [at, probe] of probes.entries()) if (await probe) return origins[at];
  return undefined;
}

/** Other nodes may have stopped or frozen too. An image is all that the content security policy lets a page load from them. */
function responds(origin: string): Promise<boolean> {
  const icon = new Image();
  icon.src = `${origin}/console/icon.svg`;
  return new Promise((resolve) => {
    setTimeout(resolve, PATIENCE_MS, false);
    icon.decode().then(
      () => resolve(true),
      () => resolve(false),
    );
  });
}

function samePageAt(origin: string, query = ""): string {
  return `${origin}/${query}${location.hash}`;
}

/** What the node that served the page has reported about all nodes. */
interface Reports {
  /** The id of that node. */
  readonly id: bigint;
  readonly nodes: readonly Pick<NodeReport, "id" | "metrics">[];
}

interface OtherConsole {
  readonly id: bigint;
  readonly origin: string;
}

/** Returns the consoles of the other nodes of this cluster that have responded. */
function otherConsoles(reports: Reports): OtherConsole[] {
  const clusterId = ownMetrics(reports)?.clusterId;
  return reports.nodes.flatMap(({ id, metrics }) => {
    const url = consoleUrl(metrics?.consoleOrigin);
    const isOther = id !== reports.id && metrics?.clusterId === clusterId;
    return isOther && url !== undefined ? [{ id, origin: url.origin }] : [];
  });
}

/**
 * Returns the consoles that this browser can be expected to reach. There are none if the page came through a proxy, a tunnel or a
 * mapped port, because the nodes' own addresses may then lead anywhere.
 */
function reachableConsoles(reports: Reports, pageOrigin: string): OtherConsole[] {
  const own = consoleUrl(ownMetrics(reports)?.consoleOrigin);
  const page = new URL(pageOrigin);
  if (own === undefined || own.protocol !== page.protocol || own.port !== page.port) return [];
  const isLocal = LOOPBACK.test(own.hostname) && LOOPBACK.test(page.hostname);
  if (!isLocal && (own.hostname !== page.hostname || !navigator.onLine)) return [];
  return otherConsoles(reports).filter(({ origin }) => new URL(origin).protocol === page.protocol);
}

function ownMetrics({ id, nodes }: Reports): NodeReport["metrics"] {
  return nodes.find((node) => node.id === id)?.metrics;
}

function consoleUrl(origin = ""): URL | undefined {
  return /^https?:/.test(origin) && URL.canParse(origin) ? new URL(origin) : undefined;
}
