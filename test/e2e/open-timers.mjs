// Preloaded into a command to report timers that keep its process alive after it is done. A command is done when it stops
// listening for signals.

process.on("removeListener", (event) => {
  if (event !== "SIGINT" || process.listenerCount(event) > 0) return;
  setImmediate(() => {
    if (process.getActiveResourcesInfo().includes("Timeout"))
      console.error("a timer keeps the process alive");
  });
});
