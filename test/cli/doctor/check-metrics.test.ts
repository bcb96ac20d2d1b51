// The findings that `doctor --metrics` derives from a node's metrics page.

import { describe, expect, test } from "vitest";
import { findingsInMetrics } from "../../../src/cli/doctor/check-metrics.js";

describe("findings from metrics", () => {
  function histogram(name: string, buckets: readonly (readonly [string, number])[]): string {
    const count = buckets.at(-1)?.[1] ?? 0;
    return [
      ...buckets.map(([le, value]) => `${name}_bucket{le="${le}"} ${value}`),
      `${name}_count ${count}`,
    ].join("\n");
  }
  const fsync = "raftnode_disk_wal_fsync_duration_seconds";
  const loop = "raftnode_process_event_loop_delay_seconds";

  test.each<[string, string, readonly string[]]>([
    ["no samples", "# HELP x y\n", []],
    [
      "fast disk",
      histogram(fsync, [
        ["0.001", 98],
        ["0.008", 100],
        ["+Inf", 100],
      ]),
      ["ok disk the 99th percentile of writes to the log is at most 8 ms, since its start"],
    ],
    [
      "slow disk",
      histogram(fsync, [
        ["0.008", 90],
        ["0.016", 99],
        ["+Inf", 100],
      ]),
      ["warning disk the 99th percentile of writes to the log is at most 16 ms, since its start"],
    ],
    [
      "latency above the largest bucket",
      histogram(loop, [
        ["0.008", 90],
        ["+Inf", 100],
      ]),
      [
        "warning event loop the 99th percentile of delays of its event loop is above the largest histogram bucket, since its start",
      ],
    ],
    [
      "out of space",
      "raftnode_server_out_of_space 1\n",
      ["problem space it refuses writes, because its disk or its log quota is full"],
    ],
    ["running with free space", "raftnode_server_running 1\nraftnode_server_out_of_space 0\n", []],
    [
      "failed node",
      "raftnode_server_running 0\n",
      ["problem node it has failed and will not recover automatically"],
    ],
  ])("%s", (_, text, expected) => {
    expect(
      findingsInMetrics("h:1", text).map(({ severity, check, says }) => `${severity} ${check} ${says}`),
    ).toEqual(expected);
  });

  test.each([
    [fsync, "0.01", "ok disk"],
    [fsync, "0.011", "warning disk"],
    [loop, "0.1", "ok event loop"],
    [loop, "0.11", "warning event loop"],
  ])("%s of at most %s: %s", (name, bound, expected) => {
    const findings = findingsInMetrics("h:1", histogram(name, [[bound, 1]]));
    expect(findings.map(({ severity, check }) => `${severity} ${check}`)).toEqual([expected]);
  });

  test("parses each histogram separately, regardless of order, labels and comments", () => {
    const page = [
      "# raftnode_server_running 0",
      `${loop}_bucket{le="0.002"} 100`,
      `${loop}_count 100`,
      `${fsync}_bucket{zone="a b",le="+Inf"} 100`,
      `${fsync}_bucket{zone="a b",le="0.008"} 99 1700000000000`,
      `${fsync}_count 100`,
    ];
    expect(findingsInMetrics("h:1", page.join("\n")).map(({ says }) => says)).toEqual([
      expect.stringContaining("writes to the log is at most 8 ms"),
      expect.stringContaining("event loop is at most 2 ms"),
    ]);
  });

  test("uses the difference between two scrapes, not the totals", () => {
    const at = (fast: number, slow: number) =>
      histogram(fsync, [
        ["0.008", fast],
        ["1.024", fast + slow],
        ["+Inf", fast + slow],
      ]);
    const findingsAt = (text: string, earlier: string) =>
      findingsInMetrics("h:1", text, earlier).map(({ severity, says }) => `${severity} ${says}`);
    const months = 1e9;
    const says = "the 99th percentile of writes to the log is at most";
    expect(findingsAt(at(months, 3), at(months, 0))).toEqual([`warning ${says} 1024 ms`]);
    expect(findingsAt(at(months + 3, months), at(months, months))).toEqual([`ok ${says} 8 ms`]);
    // Nothing was written, or the node has started again.
    expect(findingsAt(at(9, 0), at(9, 0))).toEqual([`ok ${says} 8 ms, since its start`]);
    expect(findingsAt(at(9, 0), at(months, 0))).toEqual([`ok ${says} 8 ms, since its start`]);
  });
});
