// The third step of `embedRaftNode`: opens the listeners for the routes and pages of group 0, and calls the other members.

import type { StateMachine } from "../../raft/runtime/ports/state-machine.js";
import { metricsPage } from "../../server/group/group-metrics.js";
import { peerRoutes } from "../../server/group/peer-routes.js";
import { consoleFiles } from "../../server/http/console-files.js";
import { operatorHandler, pagesOf } from "../../server/http/operator-http.js";
import type { HostProcess } from "../../server/process/host-process.js";
import { type HostListeners, openListeners } from "../../server/process/listeners.js";
import { statusPage } from "../../server/services/monitoring/operator-pages.js";
import { withoutData } from "../../server/services/monitoring/without-data.js";
import type { NodePlan } from "./node-plan.js";
import type { SoleGroup } from "./open-sole-group.js";

const CALLS_PER_ELECTION_TIMEOUT = 5;

/** @throws ListenError, or any error that the application's `routes` throws */
export async function serveSoleGroup<M extends StateMachine>(
  host: HostProcess,
  { options }: NodePlan<M>,
  { open, discovery }: SoleGroup<M>,
): Promise<HostListeners> {
  const { access, logger, version, monitors } = host;
  const { group, services, clientRoutes, memberRoutes } = open;
  const { gateway } = options;
  const { readiness } = services();
  const consoleFile = consoleFiles("embedded", options.console);
  const listeners = await openListeners(host, {
    routes: (router) => {
      peerRoutes(host, undefined, discovery?.onMisaddressed)(router);
      discovery?.routes(router);
      clientRoutes(router);
      memberRoutes(router);
    },
    clientRoutes,
    pages: operatorHandler({
      readiness,
      version,
      logger,
      status: (showsData) => {
        const status = { ...statusPage(group.node.status()), ...monitors.machines.versions() };
        return showsData ? status : withoutData(status);
      },
      showsData: access.pageShowsData,
      metrics: metricsPage(host, options, group, discovery?.writeMetrics),
      authorize: (path, request) => access.authorizePage(path, request),
      probes: gateway && pagesOf(gateway.probes, readiness),
    }),
    otherProbes: gateway?.probes.keys(),
    gateway: gateway?.paths,
    files: (path) => gateway?.files?.(path) ?? consoleFile?.(path),
  });
  if (options.listen !== undefined) host.network.transport.announce();
  keepCallingMembers(host, group.node.electionTimeoutMs);
  discovery?.start();
  return listeners;
}

/**
 * A member that has lost its folder may start a second cluster after one election timeout, unless it is called. Raft's own messages
 * are too rare for that: they wait for the backoff, and a node without a leader sends them only when it campaigns.
 */
function keepCallingMembers(
  { options, clock, network, cleanup }: HostProcess,
  electionTimeoutMs: number,
): void {
  const { backoffMaxMs = 0 } = options.transportLimits ?? {};
  const periodMs = Math.max(electionTimeoutMs / CALLS_PER_ELECTION_TIMEOUT, backoffMaxMs);
  const cancel = clock.every(periodMs, () => network.transport.reconnect());
  cleanup.add(async () => cancel());
}
