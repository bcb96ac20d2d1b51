// Is loaded into a node with --import, and counts its promises, timers or allocated bytes between two messages of the benchmark.
// It costs nothing before the first one.

import { createHook } from "node:async_hooks";
import { GCProfiler, getHeapStatistics } from "node:v8";

/** Each counter starts at once, and returns a function that stops it. They run separately, because the hook allocates. */
const COUNTERS = {
  allocations() {
    const profiler = new GCProfiler();
    const before = getHeapStatistics().used_heap_size;
    profiler.start();
    return () => {
      let allocated = getHeapStatistics().used_heap_size - before;
      for (const { beforeGC, afterGC } of profiler.stop().statistics)
        allocated += beforeGC.heapStatistics.usedHeapSize - afterGC.heapStatistics.usedHeapSize;
      return { allocated };
    };
  },
  tasks() {
    const counts = { promises: 0, timers: 0 };
    const init = (_, type) => {
      if (type === "PROMISE") counts.promises += 1;
      else if (type === "Timeout" || type === "Immediate") counts.timers += 1;
    };
    const hook = createHook({ init }).enable();
    return () => {
      hook.disable();
      return counts;
    };
  },
};

let stop;
process.on("message", ({ counter }) => {
  process.send(stop?.() ?? {});
  stop = COUNTERS[counter]?.();
});
