// Runs a call statement by statement with the debugger of V8. A synchronous call can commit twice within microseconds, so a thread
// that watched its files would see the state between those commits only by chance.

import type { Session } from "node:inspector";

/** A step takes about a millisecond. No further call is stepped after the first limit, and a call runs freely after the second. */
const ENOUGH_STEPS = 1_000;
const MAX_STEPS = 5_000;

export class Stepper {
  // A static import would fail in a build of Node.js that has no inspector.
  readonly #session: Session = new (process.getBuiltinModule("node:inspector").Session)();
  readonly #builtinScripts = new Set<string>();
  #steps = 0;
  #isStepping = false;

  /** @param onStep runs between the statements outside of `node_modules`, and must not throw */
  constructor(onStep: () => void) {
    this.#session.connect();
    this.#session.on("Debugger.scriptParsed", ({ params }) => {
      if (params.url.startsWith("node:")) this.#builtinScripts.add(params.scriptId);
    });
    this.#session.on("Debugger.paused", ({ params }) => {
      if (!this.#isStepping || ++this.#steps > MAX_STEPS) return this.#session.post("Debugger.resume");
      onStep();
      // V8 does not apply the patterns of `run` to the modules in the startup snapshot of Node.js.
      const isBuiltin = params.callFrames.map(({ location }) => this.#builtinScripts.has(location.scriptId));
      this.#session.post(
        isBuiltin[0] && isBuiltin.includes(false) ? "Debugger.stepOut" : "Debugger.stepInto",
      );
    });
    this.#session.post("Debugger.enable");
  }

  async run<T>(call: () => T | Promise<T>): Promise<T> {
    if (this.#steps >= ENOUGH_STEPS) return call();
    // V8 drops a request to pause in a script that it skips, so the patterns are set only once it has paused.
    this.#skip([]);
    this.#session.prependOnceListener("Debugger.paused", () => this.#skip(["node_modules", "^node:"]));
    this.#isStepping = true;
    this.#session.post("Debugger.pause");
    try {
      return await call();
    } finally {
      this.#isStepping = false;
    }
  }

  close(): void {
    this.#session.disconnect();
  }

  #skip(patterns: string[]): void {
    this.#session.post("Debugger.setBlackboxPatterns", { patterns });
  }
}
