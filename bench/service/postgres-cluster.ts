// Runs PostgreSQL on the loopback: a primary and two standbys, one of which must flush each commit. Nothing promotes a standby.

import { type ChildProcess, execFileSync, type SpawnOptions, spawn } from "node:child_process";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { chownSync, closeSync, mkdtempSync, openSync, readFileSync, writeFileSync } from "node:fs";
import { rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { findFreePorts } from "../../src/cli/processes/ports.js";

export const POSTGRES_PROGRAMS = ["postgres", "initdb", "pg_basebackup", "psql"];

const HOST = "127.0.0.1";
const USER = "postgres";
/** PostgreSQL refuses to run as root. */
const NOBODY = 65_534;
const TIMEOUT_MS = 60_000;
const POLL_MS = 100;

/** All other settings keep their defaults, including `fsync` and `synchronous_commit`. */
const SETTINGS = {
  listen_addresses: HOST,
  unix_socket_directories: "",
  synchronous_standby_names: "ANY 1 (*)",
};

export interface PostgresLogin {
  readonly host: string;
  readonly port: number;
  readonly user: string;
  readonly database: string;
  readonly password: string;
}

export class PostgresCluster {
  readonly #dir = mkdtempSync(join(tmpdir(), "postgres-bench-"));
  /** Without a password, every user of this machine could run programs as the server's user. */
  readonly #password = randomUUID();
  readonly #servers: ChildProcess[] = [];
  readonly #owner = process.getuid?.() === 0 ? { uid: NOBODY, gid: NOBODY } : undefined;

  /** Each of these processes has a child for every connection. */
  get pids(): (number | undefined)[] {
    return this.#servers.map(({ pid }) => pid);
  }

  /** Resolves with the primary's login when both standbys follow it. Call `close` even if it fails. */
  async start(schema: string): Promise<PostgresLogin> {
    const [port = 0, ...standbyPorts] = await findFreePorts(HOST, 3);
    const primary = [`--host=${HOST}`, `--port=${port}`, `--username=${USER}`];
    const query = (sql: string): string =>
      this.#run("psql", [...primary, "--no-psqlrc", "--tuples-only", `--command=${sql}`]).trim();

    writeFileSync(join(this.#dir, "password"), this.#password);
    if (this.#owner !== undefined)
      for (const name of ["password", "."]) chownSync(join(this.#dir, name), NOBODY, NOBODY);
    const login = [`--username=${USER}`, "--auth=scram-sha-256", "--pwfile=password"];
    this.#run("initdb", [`--pgdata=${port}`, "--locale=C", "--encoding=UTF8", ...login]);
    this.#serve(port);
    await this.#until("start", () => query("select 1") === "1");

    for (const standby of standbyPorts) {
      const copy = [`--pgdata=${standby}`, "--write-recovery-conf", "--checkpoint=fast"];
      this.#run("pg_basebackup", [...primary, ...copy]);
      this.#serve(standby);
    }
    const following = "select count(*) from pg_stat_replication where sync_state = 'quorum'";
    await this.#until("replicate", () => query(following) === `${standbyPorts.length}`);
    query(schema);
    return { host: HOST, port, user: USER, database: "postgres", password: this.#password };
  }

  /** Stops the servers and deletes their data. */
  async close(): Promise<void> {
    // SIGKILL would leave the server's children and its shared memory behind.
    await Promise.all(this.#servers.map((server) => server.kill("SIGQUIT") && once(server, "exit")));
    await rm(this.#dir, { recursive: true, force: true });
  }

  /** The user's own `PG` variables are left out, because they could name another server. */
  get #options(): SpawnOptions {
    return { cwd: this.#dir, env: { PATH: process.env["PATH"], PGPASSWORD: this.#password }, ...this.#owner };
  }

  get #logFile(): string {
    return join(this.#dir, "servers.log");
  }

  #run(program: string, args: readonly string[]): string {
    try {
      return execFileSync(program, args, { ...this.#options, stdio: "pipe", timeout: TIMEOUT_MS }).toString();
    } catch (cause) {
      const hint = this.#owner
        ? `. It runs as user ${NOBODY}, who needs access to it and to ${tmpdir()}`
        : "";
      throw new Error(`PostgreSQL's ${program} failed${hint}`, { cause: String(cause) });
    }
  }

  /** A server's data folder is named after its port. */
  #serve(port: number): void {
    const settings = Object.entries({ ...SETTINGS, port }).map(([name, value]) => `--${name}=${value}`);
    const log = openSync(this.#logFile, "a");
    this.#servers.push(
      spawn("postgres", ["-D", `${port}`, ...settings], { ...this.#options, stdio: ["ignore", log, log] }),
    );
    closeSync(log);
  }

  async #until(goal: string, isReached: () => boolean): Promise<void> {
    const deadline = performance.now() + TIMEOUT_MS;
    let cause: unknown;
    while (performance.now() < deadline && this.#servers.every(({ exitCode }) => exitCode === null)) {
      try {
        if (isReached()) return;
      } catch (error) {
        cause = error;
      }
      await sleep(POLL_MS);
    }
    throw new Error(`PostgreSQL did not ${goal}:\n${readFileSync(this.#logFile, "utf8")}`, { cause });
  }
}
