// Runs a call statement by statement with the debugger of V8. A synchronous call can commit twice within microseconds, so a thread
// that watched its files would see the state between those commits only by chance.

/** A step takes about a millisecond. The time limit keeps a very busy machine from missing the deadline of a case. */
const MAX_STEPS = 3_000;
const MAX_SECONDS = 20;
const LIBRARY = /node_modules|^node:/;

/** @param onStep runs between the statements outside of `node_modules`, and must not throw */
export async function stepThrough(call: () => Promise<unknown>, onStep: () => void): Promise<void> {
  // A static import would fail in a build of Node.js that has no inspector.
  const session = new (process.getBuiltinModule("node:inspector").Session)();
  const libraries = new Set<string>();
  let steps = 0;
  session.on("Debugger.scriptParsed", ({ params }) => {
    if (LIBRARY.test(params.url)) libraries.add(params.scriptId);
  });
  session.on("Debugger.paused", ({ params }) => {
    // V8 drops a request to pause in a script that it skips, so it gets the pattern only once it has paused.
    if (steps === 0) session.post("Debugger.setBlackboxPatterns", { patterns: [LIBRARY.source] });
    onStep();
    if (++steps >= MAX_STEPS || process.uptime() > end) return session.post("Debugger.resume");
    // It cannot skip the modules in the startup snapshot of Node.js. From those, return to the user's code if that has called them.
    const isLibrary = params.callFrames.map(({ location }) => libraries.has(location.scriptId));
    session.post(isLibrary[0] && isLibrary.includes(false) ? "Debugger.stepOut" : "Debugger.stepInto");
  });
  session.connect();
  session.post("Debugger.enable");
  const end = process.uptime() + MAX_SECONDS;
  session.post("Debugger.pause");
  await call().finally(() => session.disconnect());
}
