// Starts a node, or any other program for Node.js, as a process.

import { onTestFinished } from "vitest";
import { type LaunchOptions, TestProcess } from "./test-process.js";

/** The process is killed when the test ends. */
export function startProcess(args: readonly string[], options?: LaunchOptions): TestProcess {
  const running = new TestProcess(process.execPath, args, options);
  onTestFinished(() => running.kill());
  return running;
}
