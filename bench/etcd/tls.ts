// The certificate that all nodes and clients of a benchmark share when they use mutual TLS.

import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createAuthority, type Identity } from "../../test/raft/transport/support/certificates.js";

export interface BenchTls {
  readonly pem: Identity;
  /** The paths of files with the same content. */
  readonly files: Identity;
}

/** Runs `work` with a new certificate, then deletes its files. */
export async function withTls(work: (tls: BenchTls) => Promise<void>): Promise<void> {
  const dir = await mkdtemp(join(tmpdir(), "etcd-bench-tls-"));
  const pem = createAuthority("bench").issue("node");
  const files = { ca: join(dir, "ca.pem"), cert: join(dir, "cert.pem"), key: join(dir, "key.pem") };
  try {
    for (const name of ["ca", "cert", "key"] as const)
      await writeFile(files[name], pem[name], { mode: 0o600 });
    await work({ pem, files });
  } finally {
    await rm(dir, { recursive: true, force: true });
  }
}

export function urlOf(endpoint: string, tls: BenchTls | undefined): string {
  return `${tls === undefined ? "http" : "https"}://${endpoint}`;
}
