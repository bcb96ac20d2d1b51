// The process warning of a client that has followed its endpoints to a cluster with another id.

export function warnOfSwitch(fromId: string, toId: string): void {
  const [from, to] = [fromId, toId].map((id) => JSON.stringify(id));
  process.emitWarning(`a client has switched from the cluster ${from} to the cluster ${to}`, {
    type: "RaftNodeWarning",
    detail: `  Its calls now go to ${to}. To keep a client with one cluster, pass the option \`clusterId\`.`,
  });
}
