// Checks a node's `/metrics`: free space, and how long disk writes and the event loop take.

import { request as requestHttp } from "node:http";
import { request as requestHttps } from "node:https";
import { type Finding, ok, problem, warning } from "../../admin/diagnosis/finding.js";
import { remedy } from "../../raft/remedies/remedy.js";
import { type ClientTls, clientTls } from "../../rpc/dialing/tls.js";
import { PATIENT_CONNECT } from "../../rpc/sessions/address-race.js";
import { describeError } from "../../rpc/transport-errors.js";
import { delay } from "../../util/delay.js";
import { systemClock } from "../../util/system-clock.js";

const TIMEOUT_MS = 2_000;
/** The pause between two scrapes. Their difference shows the node's current behaviour. */
const PAUSE_MS = 2_000;
const MAX_BYTES = 8 * 1024 * 1024;
/** The threshold that docs/reference/metrics.md recommends. */
const SLOW_FSYNC_SECONDS = 0.01;
/** Elections are decided in tenths of seconds. */
const SLOW_LOOP_SECONDS = 0.1;
const PERCENTILE = 0.99;

/** Scrapes and checks the metrics of one node. Never throws. */
export async function checkMetrics(
  address: string,
  access: Pick<PageOptions, "tls" | "authorization">,
): Promise<Finding[]> {
  try {
    const limits = { timeoutMs: TIMEOUT_MS, maxBytes: MAX_BYTES };
    const read = () => getPage(address, "/metrics", { ...access, ...limits });
    const { status, text } = await read();
    if (status === 200) {
      await delay(systemClock, PAUSE_MS);
      const later = await read();
      return later.status === 200
        ? findingsInMetrics(address, later.text, text)
        : findingsInMetrics(address, text);
    }
    if (status === 401 || status === 403)
      return [problem("metrics", address, text.trim(), remedy("metricsToken"))];
    return [problem("metrics", address, `it responds with status ${status}`, remedy("reachMetrics"))];
  } catch (error) {
    return [problem("metrics", address, describeError(error), remedy("reachMetrics"))];
  }
}

/**
 * Returns the findings for a metrics page.
 * @param text the page, in the Prometheus text format
 * @param earlier an earlier scrape; if a histogram has new samples since then, only those are checked
 */
export function findingsInMetrics(address: string, text: string, earlier = ""): Finding[] {
  const values = parseMetrics(text);
  const before = parseMetrics(earlier);
  const findings: Finding[] = [];
  if (values.get("raftnode_server_out_of_space") === 1) {
    findings.push(
      problem(
        "space",
        address,
        "it refuses writes, because its disk or its log quota is full",
        remedy("freeSpace"),
      ),
    );
  }
  if (values.get("raftnode_server_running") === 0) {
    findings.push(
      problem("node", address, "it has failed and will not recover automatically", remedy("restartFailed")),
    );
  }
  const slow = [
    {
      check: "disk",
      what: "writes to the log",
      name: "raftnode_disk_wal_fsync_duration_seconds",
      limit: SLOW_FSYNC_SECONDS,
      fix: remedy("fasterDisk"),
    },
    {
      check: "event loop",
      what: "delays of its event loop",
      name: "raftnode_process_event_loop_delay_seconds",
      limit: SLOW_LOOP_SECONDS,
      fix: remedy("moreCpu"),
    },
  ];
  for (const { check, what, name, limit, fix } of slow) {
    const now = earlier === "" ? undefined : percentileOf(values, name, before);
    const seconds = now ?? percentileOf(values, name);
    if (seconds === undefined) continue;
    const bound =
      seconds === Number.POSITIVE_INFINITY
        ? "above the largest histogram bucket"
        : `at most ${seconds * 1_000} ms`;
    const says = `the 99th percentile of ${what} is ${bound}${now === undefined ? ", since its start" : ""}`;
    findings.push(seconds > limit ? warning(check, address, says, fix) : ok(check, address, says));
  }
  return findings;
}

/** Returns the values by metric name, including the labels as written. */
function parseMetrics(text: string): Map<string, number> {
  const values = new Map<string, number>();
  for (const line of text.split("\n")) {
    const [, name, value] = /^([a-zA-Z_:][^\s{]*(?:\{.*\})?) (\S+)/.exec(line) ?? [];
    if (name !== undefined && value !== undefined) values.set(name, Number(value));
  }
  return values;
}

/**
 * Returns the upper bound of the bucket that contains PERCENTILE of the samples since `before`. Returns undefined if there are no
 * samples, or after a restart.
 */
function percentileOf(
  values: ReadonlyMap<string, number>,
  name: string,
  before: ReadonlyMap<string, number> = new Map(),
): number | undefined {
  const total = (values.get(`${name}_count`) ?? 0) - (before.get(`${name}_count`) ?? 0);
  if (total <= 0) return undefined;
  const bounds = [...values].flatMap(([key, count]) => {
    const [, le] = key.startsWith(`${name}_bucket{`) ? (/le="([^"]+)"/.exec(key) ?? []) : [];
    if (le === undefined) return [];
    const bound = le === "+Inf" ? Number.POSITIVE_INFINITY : Number(le);
    return [{ bound, count: count - (before.get(key) ?? 0) }];
  });
  bounds.sort((a, b) => a.bound - b.bound);
  return bounds.find(({ count }) => count >= total * PERCENTILE)?.bound;
}

interface PageOptions {
  readonly tls: ClientTls | undefined;
  /** The value of the Authorization header. */
  readonly authorization: string | undefined;
  readonly timeoutMs: number;
  /** The maximum size of the response. A larger one is an error. */
  readonly maxBytes: number;
}

interface Page {
  readonly status: number;
  readonly text: string;
}

/**
 * Fetches a page from a node's --http address, with the client's token and TLS settings.
 * @throws Error if the network or TLS fails, or the response is too large
 */
export function getPage(address: string, path: string, options: PageOptions): Promise<Page> {
  const { tls, authorization, timeoutMs, maxBytes } = options;
  const url = `${tls === undefined ? "http" : "https"}://${address}${path}`;
  const common = {
    headers: authorization === undefined ? {} : { authorization },
    signal: AbortSignal.timeout(timeoutMs),
    agent: false,
    ...PATIENT_CONNECT,
  } as const;
  return new Promise((resolve, reject) => {
    const call =
      tls === undefined ? requestHttp(url, common) : requestHttps(url, { ...common, ...clientTls(tls) });
    call.once("error", reject);
    call.once("response", (response) => {
      const parts: Buffer[] = [];
      let bytes = 0;
      response.on("data", (part: Buffer) => {
        bytes += part.length;
        if (bytes <= maxBytes) {
          parts.push(part);
          return;
        }
        // Reject first: the rest of the response may already be buffered, and would end as if it were complete.
        reject(new Error(`the response exceeds ${maxBytes} bytes`));
        call.destroy();
      });
      response.once("error", reject);
      response.once("end", () =>
        resolve({ status: response.statusCode ?? 0, text: Buffer.concat(parts).toString() }),
      );
    });
    call.end();
  });
}
