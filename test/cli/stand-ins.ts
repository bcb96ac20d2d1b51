// Fake node processes. A test sees how each would be started and controls its behaviour.

import childProcess, { ChildProcess, type ForkOptions } from "node:child_process";
import net, { Server } from "node:net";
import { isStopRequest, type NodeReport } from "../../src/cli/processes/supervision.js";
import { replace, systemError } from "./surroundings.js";

export interface StandIn {
  readonly id: number;
  readonly listen: string;
  readonly args: readonly string[];
  readonly options: ForkOptions;
  /** The handle that the parent holds. */
  readonly child: ChildProcess;
  /** Returns the argument after a flag, or "" if there is none. */
  after(flag: string): string;
  /** The exit status or signal, or undefined while the process runs. */
  readonly ending: number | NodeJS.Signals | undefined;
  say(report: NodeReport): void;
  end(how: number | NodeJS.Signals): void;
}

export interface Behaviour {
  /** Called when the process starts. By default, it reports that it is listening. */
  readonly started?: (node: StandIn) => void;
  /** Called when the process is asked to stop. By default, it exits. */
  readonly stopped?: (node: StandIn) => void;
}

/**
 * Fakes `fork` until the test ends.
 * @returns all processes started so far
 */
export function standInForNodes({
  started = (node) => node.say({ kind: "listening" }),
  stopped = (node) => node.end(0),
}: Behaviour = {}): readonly StandIn[] {
  const nodes: StandIn[] = [];
  replace(childProcess, "fork", (_: string, args: readonly string[], options: ForkOptions) => {
    const after = (flag: string) => (args.includes(flag) ? (args[args.indexOf(flag) + 1] ?? "") : "");
    const child = new ChildProcess();
    let ending: StandIn["ending"];
    const node: StandIn = {
      id: Number(after("--id")),
      listen: after("--listen"),
      args,
      options,
      child,
      after,
      get ending() {
        return ending;
      },
      say: (report) => void child.emit("message", report),
      end: (how) => {
        if (ending !== undefined) return;
        ending = how;
        const [code, signal] = typeof how === "number" ? [how, null] : [null, how];
        // The exit event never arrives in the same turn.
        setImmediate(() => child.emit("exit", code, signal));
      },
    };
    const send = (message: unknown) => {
      if (!child.connected) throw new Error("the channel is closed");
      if (isStopRequest(message)) stopped(node);
      return true;
    };
    const kill = (signal: NodeJS.Signals) => {
      if (signal === "SIGKILL") node.end(signal);
      else stopped(node);
      return true;
    };
    nodes.push(node);
    setImmediate(() => started(node));
    return Object.assign(child, { pid: 0, connected: true, send, kill });
  });
  return nodes;
}

/**
 * Fakes listening on ports until the test ends.
 * @param refusalAt returns an error code, or undefined if the port is available
 * @returns the ports currently listened on
 */
export function standInForPorts(refusalAt: (port: number) => string | undefined): ReadonlySet<number> {
  const open = new Set<number>();
  replace(net, "createServer", () => {
    const server = new Server();
    const listen = ({ port }: { port: number }, listening: () => void) => {
      const refusal = refusalAt(port);
      if (refusal !== undefined) return void server.emit("error", systemError(refusal));
      open.add(port);
      const close = (closed?: () => void) =>
        setImmediate(() => {
          open.delete(port);
          closed?.();
        });
      Object.assign(server, { close });
      listening();
    };
    return Object.assign(server, { listen });
  });
  return open;
}
