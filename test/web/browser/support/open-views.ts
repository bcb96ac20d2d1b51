// Reads from a node's metrics how many views it serves.

export async function openViewsAt(httpAddress: string): Promise<number> {
  const metrics = await (await fetch(`http://${httpAddress}/metrics`)).text();
  return Number(/^raftnode_database_views\b\S* (\d+)/m.exec(metrics)?.[1]);
}
