// The notice that the page has lost its node. It links the other consoles, and continues on one of them if it can.

import { useEffect } from "preact/hooks";
import type { NodeReport, ProcessReport } from "../../../gen/service_pb.js";
import { storedToken } from "../session.js";
import { AsOf } from "./as-of.js";
import { otherConsoles, type Reports, reachableConsole } from "./other-consoles.js";
import { isPageHeld } from "./page-holds.js";
import type { Polled } from "./use-polled.js";

/** Several polls fit into this time, so that one failure does not move the page. */
const PATIENCE_MS = 3_000;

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
  useMove(
    polled.isDown && !hasToken ? reports && reachableConsole(reports, location.origin)?.origin : undefined,
  );
  if (polled.problem === undefined) return null;
  const others = reports === undefined ? [] : otherConsoles(reports);
  const links = others.map(({ id, origin }, at) => (
    <span key={`${id}`}>
      {at > 0 && " or "}
      <a href={samePageAt(origin)}>node {`${id}`}</a>
    </span>
  ));
  const advice =
    links.length === 0 ? undefined : (
      <>
        {hasToken ? "Log in" : "Continue"} on {links}.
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

/** Replaces the last report of the lost node, which must not seem to run. */
export function asSilent<Report extends NodeReport | ProcessReport>(report: Report): Report {
  return { ...report, metrics: undefined, problem: "this browser cannot reach it" };
}

/** Opens this page at another origin, as soon as that responds and nothing is lost. A hidden page waits, because its node may come back. */
function useMove(origin: string | undefined): void {
  useEffect(() => {
    if (origin === undefined) return;
    let isWanted = true;
    const mayMove = (): boolean => isWanted && !isPageHeld() && document.visibilityState === "visible";
    const timer = setInterval(async () => {
      if (!mayMove() || !(await responds(origin)) || !mayMove()) return;
      isWanted = false;
      location.assign(samePageAt(origin));
    }, PATIENCE_MS);
    return () => {
      isWanted = false;
      clearInterval(timer);
    };
  }, [origin]);
}

/** The whole cluster may have stopped. An image is all that the content security policy lets a page load from another node. */
function responds(origin: string): Promise<boolean> {
  const icon = new Image();
  icon.src = `${origin}/console/icon.svg`;
  return icon.decode().then(
    () => true,
    () => false,
  );
}

function samePageAt(origin: string): string {
  return `${origin}/${location.hash}`;
}
