// Stops simulated time while a state machine works, because it may use real files, timers or worker threads.

import type { StateContents, StateMachine } from "../../raft/runtime/ports/state-machine.js";
import type { VirtualTime } from "../time/virtual-time.js";
import { intercept } from "./intercept.js";

/** Its `close` waits for the calls in flight, and closes the machine only once. */
export function heldMachine(machine: StateMachine, time: VirtualTime): StateMachine {
  const inFlight = new Set<Promise<unknown>>();
  let closed: Promise<void> | undefined;
  const hold = <T>(method: string, result: T): T => {
    if (!(result instanceof Promise)) return result;
    const end = (): boolean => inFlight.delete(result);
    inFlight.add(result);
    result.then(end, end);
    time.hold(`the state machine's ${method}`, result);
    return result;
  };
  const heldContents = async (): Promise<StateContents | undefined> => {
    const contents = await machine.contents?.();
    hold("contents", contents?.records);
    return contents;
  };
  return intercept(machine, {
    apply: (...args) => hold("apply", machine.apply(...args)),
    snapshot: async () => {
      const snapshot = await hold("snapshot", machine.snapshot());
      return intercept(snapshot, { write: (sink) => hold("snapshot", snapshot.write(sink)) });
    },
    ...(machine.contents && { contents: () => hold("contents", heldContents()) }),
    restore: (appliedIndex, body) => hold("restore", machine.restore(appliedIndex, body)),
    close: () => {
      closed ??= hold(
        "close",
        Promise.allSettled(inFlight).then(() => machine.close()),
      );
      return closed;
    },
  });
}
