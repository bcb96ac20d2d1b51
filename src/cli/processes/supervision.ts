// The messages between a node's process and its parent, over Node's IPC channel. The channel closes when the parent dies, even by
// SIGKILL. The node then stops, because no process is left to stop it.

/** A message from the node to its supervisor. */
export type NodeReport =
  | { readonly kind: "listening" }
  | { readonly kind: "failed"; readonly message: string; readonly exitStatus: number };

/** A message from the supervisor to the node. */
export type StopRequest = { readonly kind: "stop" };

export function isNodeReport(value: unknown): value is NodeReport {
  if (!hasKind(value)) return false;
  if (value.kind === "listening") return true;
  return (
    value.kind === "failed" &&
    "message" in value &&
    typeof value.message === "string" &&
    "exitStatus" in value &&
    typeof value.exitStatus === "number"
  );
}

export function isStopRequest(value: unknown): value is StopRequest {
  return hasKind(value) && value.kind === "stop";
}

function hasKind(value: unknown): value is { kind: unknown } {
  return typeof value === "object" && value !== null && "kind" in value;
}

/** Returns true if this process has a supervisor that is still connected. */
export function isSupervised(): boolean {
  return process.send !== undefined && process.connected;
}

/** Sends a report to the supervisor. Does nothing if none is connected. */
export function reportToSupervisor(report: NodeReport): void {
  // Ignore the error if the channel has just closed. The disconnect event handles that.
  if (isSupervised()) process.send?.(report, () => {});
}

/** Calls `stop` when the supervisor requests it or disconnects. The channel alone does not keep this process alive. */
export function onSupervisorStop(stop: () => void): void {
  if (!isSupervised()) return;
  process.on("message", (message) => {
    if (isStopRequest(message)) stop();
  });
  process.once("disconnect", stop);
  process.channel?.unref();
}
