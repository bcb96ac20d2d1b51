// Reads another process's resource usage from Linux's /proc. On a busy machine, CPU time is more reliable than wall-clock time.

import { existsSync, readdirSync, readFileSync } from "node:fs";

/** The unit of CPU times in /proc. It is the same on every Linux that Node.js supports. */
const TICKS_PER_SECOND = 100;
const KIB = 1024;

/** Returns the CPU time since the process started, or NaN if there is no /proc. */
export function cpuSecondsOf(pid: number | undefined): number {
  return cpuTimesOf(pid).own;
}

/** Like `cpuSecondsOf`, but includes the process's children, also those that have ended. */
export function cpuSecondsOfTree(pid: number | undefined): number {
  const { own, endedChildren } = cpuTimesOf(pid);
  return own + endedChildren + sumOverChildren(pid, cpuSecondsOfTree);
}

/** Returns the bytes of a process and its children that are not file-backed. A page that they share counts once. */
export function memoryOfTree(pid: number | undefined): number {
  const sizes = procFile(pid, "smaps_rollup");
  return bytesIn(sizes, "Pss_Anon") + bytesIn(sizes, "Pss_Shmem") + sumOverChildren(pid, memoryOfTree);
}

/** Returns the process's resident memory: the total, and the part that is not file-backed. */
export function memoryOf(pid: number | undefined): {
  readonly rssBytes: number;
  readonly anonymousBytes: number;
} {
  const status = procFile(pid, "status");
  return { rssBytes: bytesIn(status, "VmRSS"), anonymousBytes: bytesIn(status, "RssAnon") };
}

/** Bytes that the process has written to disk since it started. */
export function writtenBytesOf(pid: number | undefined): number {
  return Number(/^write_bytes: (\d+)/m.exec(procFile(pid, "io") ?? "")?.[1]);
}

/** Returns how often the threads of the process have been woken after waiting. */
export function wakeUpsOf(pid: number | undefined): number {
  const folder = `/proc/${pid}/task`;
  if (!existsSync(folder)) return Number.NaN;
  const countOf = (thread: string): number =>
    Number(/^voluntary_ctxt_switches:\s+(\d+)/m.exec(procFile(pid, `task/${thread}/status`) ?? "")?.[1] ?? 0);
  return readdirSync(folder).reduce((sum, thread) => sum + countOf(thread), 0);
}

/** Returns the number of system calls that have read or written a file or socket. Linux counts no others. */
export function ioCallsOf(pid: number | undefined): number {
  const [, reads, writes] = /^syscr: (\d+)\nsyscw: (\d+)/m.exec(procFile(pid, "io") ?? "") ?? [];
  return Number(reads) + Number(writes);
}

function cpuTimesOf(pid: number | undefined): { readonly own: number; readonly endedChildren: number } {
  const fields = procFile(pid, "stat")
    ?.replace(/^.*\) /, "")
    .split(" ");
  const userAndSystem = (at: number) => (Number(fields?.[at]) + Number(fields?.[at + 1])) / TICKS_PER_SECOND;
  return { own: userAndSystem(11), endedChildren: userAndSystem(13) };
}

/** A child that ends meanwhile counts as 0. */
function sumOverChildren(pid: number | undefined, usageOf: (child: number) => number): number {
  const children = procFile(pid, `task/${pid}/children`)?.match(/\d+/g) ?? [];
  return children.map(Number).reduce((sum, child) => sum + (usageOf(child) || 0), 0);
}

function bytesIn(text: string | undefined, name: string): number {
  return Number(new RegExp(`^${name}:\\s+(\\d+) kB`, "m").exec(text ?? "")?.[1]) * KIB;
}

/** Returns undefined if there is no /proc, or the process has ended. */
function procFile(pid: number | undefined, name: string): string | undefined {
  try {
    return readFileSync(`/proc/${pid}/${name}`, "utf8");
  } catch {
    return undefined;
  }
}
