// Tests the console's formatting of keys, values, leases and load, which needs no browser.

import { create } from "@bufbuild/protobuf";
import { describe, expect, test } from "vitest";
import { LeaseInfoSchema } from "../../../src/gen/raftnode/kv_pb.js";
import { ClusterResponseSchema } from "../../../src/gen/raftnode/metrics_pb.js";
import { recentLoad } from "../../../src/web/console/cluster/load-graphs.js";
import { endOf, visible, visibleName } from "../../../src/web/console/keys/key-names.js";
import {
  editableOf,
  formsOf,
  preview,
  shown,
  withLineEnds,
} from "../../../src/web/console/keys/value-forms.js";
import { locksOf } from "../../../src/web/console/leases/locks.js";
import { bytes, duration } from "../../../src/web/console/parts/format.js";

const encode = (text: string) => new TextEncoder().encode(text);

describe("keys", () => {
  test("a range ends before the first key without the prefix", () => {
    expect(endOf("a/")).toBe("a0");
    expect(endOf("")).toBe("");
    expect(endOf("a\u{10ffff}")).toBe("b");
    expect(endOf("\ud7ff")).toBe("\ue000");
  });

  test("escapes invisible characters and keeps emojis", () => {
    expect(visible("a\u202eb\0\n")).toBe("a\\u{202e}b\\u{0}\\u{a}");
    expect(visible("👩‍🚀 ü")).toBe("👩‍🚀 ü");
  });

  test("keeps flags and the joiners of a word, but not the same characters elsewhere", () => {
    const kept = "🏴\u{e0067}\u{e0062}\u{e0077}\u{e006c}\u{e0073}\u{e007f} می\u200cخواهم";
    expect(visible(kept)).toBe(kept);
    expect(visible("🏴\u{e0068}\u{e007f} a\u200cb\u200d")).toBe(
      "🏴\\u{e0068}\\u{e007f} a\\u{200c}b\\u{200d}",
    );
  });

  test("names that differ only in whitespace look different", () => {
    expect(visibleName("a b/c d")).toBe("a b/c d");
    expect(visibleName(" ")).toBe("\\u{20}");
    expect(visibleName(" a  b ")).toBe("\\u{20}a\\u{20}\\u{20}b\\u{20}");
    expect(visibleName("a\u00a0b")).toBe("a\\u{a0}b");
  });
});

describe("values", () => {
  test("offers the formats that fit a value, best first", () => {
    expect(formsOf(encode('{"a":1}'))).toEqual(["json", "text", "bytes"]);
    expect(formsOf(encode("42"))).toEqual(["text", "bytes"]);
    expect(formsOf(Uint8Array.of(0xff))).toEqual(["bytes"]);
    expect(shown(encode('{"a":[1]}'), "json")).toBe('{\n  "a": [\n    1\n  ]\n}');
    expect(shown(encode("hi"), "bytes")).toMatch(/^00000000 {2}68 69 +hi$/);
  });

  test("editing preserves line endings, and is not offered where it cannot", () => {
    for (const whole of ["one line", "two\nlines\n", "of\r\nWindows\r\n", "\r\n"]) {
      const editable = editableOf(encode(whole));
      expect(editable?.text).not.toMatch(/\r/);
      expect(editable && withLineEnds(editable)).toBe(whole);
    }
    for (const whole of ["mixed\r\nends\n", "of old\rApples", "\r\r\n"]) {
      expect(editableOf(encode(whole))).toBeUndefined();
    }
  });

  test("indents JSON without changing its contents", () => {
    const plain = { a: [1, [], {}, [{}, null]], "{,:": 'say "[\\"', b: { c: "é", d: { e: [true] } }, f: "" };
    for (const value of [plain, [plain], [], {}, [[]]]) {
      const tidy = JSON.stringify(value, null, 2);
      expect(shown(encode(JSON.stringify(value)), "json")).toBe(tidy);
      expect(shown(encode(`\n${tidy} `), "json")).toBe(tidy);
    }
    const lines = [
      "{",
      '  "id": 12345678901234567890,',
      '  "x": 1.10,',
      '  "x": 1e400,',
      '  "\\u0041": -0',
      "}",
    ];
    expect(shown(encode(lines.join("")), "json")).toBe(lines.join("\n"));
    const nested = (levels: number) => encode("[".repeat(levels) + "]".repeat(levels));
    expect([51, 52, 30_000].map((levels) => formsOf(nested(levels))[0])).toEqual(["json", "text", "text"]);
  });

  test("escapes invisible characters but keeps line breaks", () => {
    const value = encode('{"a":"\u202eb"}\r\n\t\ufeff');
    expect(shown(value, "text")).toBe('{"a":"\\u{202e}b"}\r\n\t\\u{feff}');
    expect(shown(encode('{"a":"\u202eb"}'), "json")).toBe('{\n  "a": "\\u{202e}b"\n}');
  });
});

test("the oldest key holds a lock, and the others queue by age", () => {
  const lease = (leaseId: bigint, key: string, createRevision: bigint) =>
    create(LeaseInfoSchema, { leaseId, firstKeys: [{ key, createRevision }] });
  const leases = [
    lease(0x1an, "jobs/a/1a-0123456789abcdef", 9n),
    lease(0x2bn, "jobs/a/2b", 7n),
    lease(0x3cn, "jobs/a/3c-0123456789abcdef", 8n),
    lease(0x4dn, "services/4e", 1n),
  ];
  const locks = locksOf(leases);
  expect(locks.map(({ name, holder }) => [name, holder.lease.leaseId])).toEqual([["jobs/a", 0x2bn]]);
  expect(locks[0]?.waiting.map((place) => place.lease.leaseId)).toEqual([0x3cn, 0x1an]);
});

test("merges the load of successive leaders into one series", () => {
  const interval = { lengthMs: 5_000, writes: 50n, writesMs: 100, lagEntries: 3n };
  const { nodes } = create(ClusterResponseSchema, {
    nodes: [
      { metrics: { load: [{ ...interval, ageMs: 7_000 }] } },
      {
        metrics: {
          load: [
            { ageMs: 6_000, lengthMs: 5_000 },
            { ...interval, ageMs: 1_000 },
          ],
        },
      },
      { problem: "gone" },
    ],
  });
  const busy = { writesPerSecond: 10, latencyMs: 2, lagEntries: 3 };
  expect(recentLoad({ nodes }).slice(-3)).toEqual([undefined, busy, busy]);
});

test("formats sizes and durations compactly", () => {
  expect([0, 1_023, 1_536, 5 * 1024 ** 3].map(bytes)).toEqual(["0 B", "1023 B", "1.5 KiB", "5 GiB"]);
  expect([900, 61_000, 7_085_000, 86_460_000, 200_000_000].map(duration)).toEqual([
    "0 s",
    "1 min 1 s",
    "1 h 58 min",
    "1 day",
    "2 days 7 h",
  ]);
});

describe("value preview", () => {
  test.each(["ü", "語", "🚀"])("truncates a long text of %s without splitting a character", (letter) => {
    for (const lead of ["", "a", "aa", "aaa"]) {
      const first = lead + letter.repeat(120 - lead.length);
      expect(preview(encode(lead + letter.repeat(500)))).toBe(`${first} …`);
      expect(preview(encode(first))).toBe(first);
    }
  });

  test("marks truncation when line breaks are escaped", () => {
    expect(preview(encode("a\n".repeat(61)))).toBe(`${"a\\u{a}".repeat(60)} …`);
  });

  test("shows the size of binary data", () => {
    expect(preview(new Uint8Array(600).fill(0x80))).toBe("600 bytes of binary data");
  });
});
