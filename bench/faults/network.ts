// A real IP network: a router, and a network namespace for each host. No namespace has a name, a file or a route out. Each lasts only
// as long as its processes, so nothing is left to clean up.

import { execFile, spawnSync } from "node:child_process";
import { readlinkSync } from "node:fs";
import { promisify } from "node:util";
import { TestProcess } from "../../test/support/test-process.js";

const COMMAND_MS = 60_000;
const SUBNET = "10.77.0";
const ROUTER = `${SUBNET}.254`;
/** The host that stands for this process. Other hosts have the ids of their nodes. */
const CLIENT = 9;

/** Matches of iptables. */
export const FULL_PACKETS = "-m length --length 1401:";

export function randomPackets(share: number): string {
  return `-m statistic --mode random --probability ${share}`;
}

export function addressOf(host: number): string {
  return `${SUBNET}.${host}`;
}

/** Tries every tool and kernel feature in a namespace that ends at once. Returns what is missing, if anything is. */
export function namespaceObstacle(): string | undefined {
  const needs =
    "it needs network namespaces: Linux, root, and the programs unshare, nsenter, ip, tc and iptables";
  if (process.platform !== "linux" || process.getuid?.() !== 0) return needs;
  const script = [
    "nsenter --version",
    "echo 1 > /proc/sys/net/ipv4/ip_forward",
    "ip link add name near type veth peer name far",
    "ip link set dev near gso_max_segs 1 up",
    `ip route add ${SUBNET}.0/24 dev near congctl cubic`,
    "tc qdisc add dev near root tbf rate 1mbit burst 16k latency 1ms",
    `iptables -w -A FORWARD ${FULL_PACKETS} ${randomPackets(0.5)} -j DROP`,
  ].join("\n");
  const { status, error, stderr } = spawnSync("unshare", ["--net", "sh", "-ec", script], {
    encoding: "utf8",
    timeout: COMMAND_MS,
  });
  return status === 0 ? undefined : `${needs} (${error?.message ?? stderr.trim()})`;
}

export class Network {
  /** The process that keeps each node's namespace alive. */
  readonly #holders = new Map<number, TestProcess>();

  private constructor(private readonly router: TestProcess) {}

  /** Connects this process to a new router, so it must have been started with `unshare --net`. */
  static async open(): Promise<Network> {
    const [own, parent] = [process.pid, process.ppid].map((pid) => readlinkSync(`/proc/${pid}/ns/net`));
    if (own === parent) throw new Error("this process must have a network namespace of its own");
    const network = new Network(await holdNamespace());
    await network.#onRouter(
      "ip link set dev lo up",
      "echo 1 > /proc/sys/net/ipv4/ip_forward",
      `ip address add ${ROUTER} dev lo`,
      // Packets for a host without power vanish, without an ICMP error.
      `ip route add blackhole ${SUBNET}.0/24`,
    );
    await network.#connect(CLIENT, process.pid);
    return network;
  }

  /** Gives the host a new namespace, which knows nothing of earlier connections. */
  async plugIn(host: number): Promise<void> {
    const holder = await holdNamespace();
    this.#holders.set(host, holder);
    await this.#connect(host, pidOf(holder));
  }

  /** Removes the host's link first, so that its kernel cannot close a connection when its processes end. */
  async unplug(host: number): Promise<void> {
    await this.#onRouter(`ip link del dev host${host}`);
    await this.#holders.get(host)?.kill();
    this.#holders.delete(host);
  }

  /** Returns the command that runs another one on the host. */
  enter(host: number): string[] {
    return ["nsenter", ...nsenterFlags(pidOf(this.#holders.get(host)))];
  }

  /** Drops the matching packets on their way to one host, or to any. */
  async drop(match: string, host?: number): Promise<void> {
    const destination = host === undefined ? "" : `-o host${host}`;
    await this.#onRouter(`iptables -w -A FORWARD ${destination} ${match} -j DROP`);
  }

  async stopDropping(): Promise<void> {
    await this.#onRouter("iptables -w -F FORWARD");
  }

  /** Limits the rate towards the host. The router queues packets for at most `queueMs`, and drops further ones. */
  async throttle(host: number, mbitPerSecond: number, queueMs: number): Promise<void> {
    await this.#onRouter(
      `tc qdisc add dev host${host} root tbf rate ${mbitPerSecond}mbit burst 16k latency ${queueMs}ms`,
    );
  }

  /** The bytes that the host has received since it was plugged in. */
  async bytesTo(host: number): Promise<number> {
    const [link] = JSON.parse(await this.#onRouter(`ip -json -statistics link show dev host${host}`));
    return Number(link.stats64.tx.bytes);
  }

  async #connect(host: number, pid: number): Promise<void> {
    await this.#onRouter(
      `ip link add name host${host} type veth peer name eth0 netns ${pid}`,
      `ip link set dev host${host} up`,
      `ip route add ${addressOf(host)} dev host${host}`,
    );
    await runIn(pid, [
      "ip link set dev lo up",
      // With one segment in each packet, the router sees what a wire would carry.
      "ip link set dev eth0 gso_max_segs 1 up",
      `ip address add ${addressOf(host)} dev eth0`,
      // Times under loss depend on the congestion control, so every machine uses Linux's default.
      `ip route add ${SUBNET}.0/24 via ${ROUTER} dev eth0 onlink congctl cubic`,
    ]);
  }

  #onRouter(...commands: string[]): Promise<string> {
    return runIn(pidOf(this.router), commands);
  }
}

/** Starts a process in a new namespace. It waits for its input to end, so it cannot outlive this one. */
async function holdNamespace(): Promise<TestProcess> {
  const holder = new TestProcess("unshare", ["--net", "sh", "-c", "echo unshared; exec cat"], {
    stdin: true,
  });
  await holder.says(/^unshared$/m);
  return holder;
}

function pidOf(holder: TestProcess | undefined): number {
  if (holder?.child.pid === undefined || holder.exit !== undefined)
    throw new Error("the namespace has ended");
  return holder.child.pid;
}

function nsenterFlags(pid: number): string[] {
  return ["--target", String(pid), "--net"];
}

async function runIn(pid: number, commands: readonly string[]): Promise<string> {
  const args = [...nsenterFlags(pid), "sh", "-ec", commands.join("\n")];
  const { stdout } = await promisify(execFile)("nsenter", args, { timeout: COMMAND_MS });
  return stdout;
}
