// Finds the members for `member list`, also if the first endpoint has not joined yet or was removed.

import { byCluster } from "../../admin/diagnosis/clusters.js";
import { hasResponded } from "../../admin/diagnosis/node-result.js";
import type { MetricsResponse } from "../../gen/raftnode/metrics_pb.js";
import type { ClusterMembers } from "../../store/client/client.js";
import { withClient } from "../client-session.js";
import { queryNodes } from "../doctor/query-nodes.js";
import type { Output } from "../output.js";
import { type Scope, type ScopeOptions, within } from "./scope.js";

export async function listMembers(
  scope: Scope,
  options: ScopeOptions,
  output: Output,
): Promise<ClusterMembers> {
  const first = await recordedMembers(await within(scope, options));
  const nodes = scope.kind === "only" ? (scope.nodes ?? []).flatMap(({ metrics }) => metrics ?? []) : [];
  // A node with `addresses` knows no members until it has joined, which is routine.
  const listed = nodes.find(({ addressList, membership }) => addressList && membership?.members.length);
  const given = first.members.length > 0 ? first : (listed?.membership ?? first);
  // A sole voter gives clients its advertised address in place of the recorded one.
  const displaced = nodes.find(
    ({ copyWarning, membership }) => copyWarning && membership?.index === given.index,
  );
  const known = displaced?.membership ?? given;
  const removed = nodes.find(({ removed, membership }) => removed && membership?.index === known.index);
  if (removed === undefined) return known;
  const newest = await newestMembers(removed, options);
  const source =
    newest === undefined ? "no member responds, so this list is out of date" : "this list is from its peers";
  output.note(`node ${removed.id} was removed: ${source}`);
  return newest ?? known;
}

/** A node that may run on a copied folder gives clients no addresses, but an operator who moves nodes needs them. */
function recordedMembers(options: ScopeOptions): Promise<ClusterMembers> {
  return withClient(options, async (client) => {
    const given = await client.members();
    if (given.members.every(({ address }) => address !== "")) return given;
    const recorded = options.endpoints.map(async (endpoint) => {
      const { membership, copyWarning } = await client.metrics(endpoint);
      return copyWarning === undefined ? undefined : membership;
    });
    const found = await Promise.all(recorded.map((each) => each.catch(() => undefined)));
    return { ...given, ...found.find((membership) => membership !== undefined) };
  });
}

async function newestMembers(
  removed: MetricsResponse,
  options: ScopeOptions,
): Promise<ClusterMembers | undefined> {
  const others = (await queryNodes(options)).filter(hasResponded).map(({ metrics }) => metrics);
  // A former member's address may lead to another cluster.
  const [own = []] = byCluster([removed, ...others], (node) => node);
  const [newest] = own
    .flatMap((node) => (node.removed ? [] : (node.membership ?? [])))
    .filter(({ index }) => index >= (removed.membership?.index ?? 0n))
    .sort((one, other) => Number(other.index - one.index));
  return newest;
}
