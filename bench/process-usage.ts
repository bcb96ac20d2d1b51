// Reads another process's resource usage from Linux's /proc. On a busy machine, CPU time is more reliable than wall-clock time.

import { existsSync, readdirSync, readFileSync } from "node:fs";

/** The unit of CPU times in /proc. It is the same on every Linux that Node.js supports. */
const TICKS_PER_SECOND = 100;
const KIB = 1024;

/** Returns the CPU time since the process started, or NaN if there is no /proc. */
export function cpuSecondsOf(pid: number | undefined): number {
  const fields = procFile(pid, "stat")
    ?.replace(/^.*\) /, "")
    .split(" ");
  return (Number(fields?.[11]) + Number(fields?.[12])) / TICKS_PER_SECOND;
}

/** Returns the process's resident memory: the total, and the part that is not file-backed. */
export function memoryOf(pid: number | undefined): {
  readonly rssBytes: number;
  readonly anonymousBytes: number;
} {
  const status = procFile(pid, "status") ?? "";
  const bytes = (name: string) => Number(new RegExp(`^${name}:\\s+(\\d+) kB`, "m").exec(status)?.[1]) * KIB;
  return { rssBytes: bytes("VmRSS"), anonymousBytes: bytes("RssAnon") };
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

function procFile(pid: number | undefined, name: string): string | undefined {
  const file = `/proc/${pid}/${name}`;
  return existsSync(file) ? readFileSync(file, "utf8") : undefined;
}
