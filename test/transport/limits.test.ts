// The limits of the transport: what may be set, what becomes of it, and how the defaults fit together.

import { expect, test } from "vitest";
import { MAX_31_BITS } from "../../src/rpc/limits.js";
import { DEFAULT_TRANSPORT_LIMITS, maxRequestBytes, transportLimits } from "../../src/transport/limits.js";

test("every limit can be set by itself, to a number above 0", () => {
  for (const [name, value] of Object.entries(DEFAULT_TRANSPORT_LIMITS)) {
    // Envelopes may not be larger than messages.
    const changed = name === "maxMessageBytes" ? value * 2 : value / 2;
    expect(transportLimits({ [name]: changed })).toEqual({ ...DEFAULT_TRANSPORT_LIMITS, [name]: changed });
    expect(transportLimits({ [name]: undefined })).toEqual(DEFAULT_TRANSPORT_LIMITS);
    for (const wrong of [0, -1, Number.NaN, "1"])
      expect(() => transportLimits({ [name]: wrong }), `${name} ${wrong}`).toThrow(
        `transport limit ${name} must`,
      );
  }
  const { maxEnvelopeBytes } = DEFAULT_TRANSPORT_LIMITS;
  expect(transportLimits({ maxMessageBytes: maxEnvelopeBytes }).maxMessageBytes).toBe(maxEnvelopeBytes);
  expect(() => transportLimits({ maxMessageBytes: maxEnvelopeBytes - 1 })).toThrow(/must not exceed/);
});

test("a limit under its old name counts where the new one is left undefined, and is checked like any other", () => {
  const notGiven: string = "maxPendingHandshakes";
  expect(transportLimits({ [notGiven]: undefined, maxNewcomers: 1 }).maxPendingHandshakes).toBe(1);
  expect(() => transportLimits({ maxNewcomers: 0 })).toThrow(RangeError);
});

test.each([2 ** 31, Number.POSITIVE_INFINITY])(
  "%d is cut to 31 bits for timers and HTTP/2, and for nothing else",
  (value) => {
    const names = Object.keys(DEFAULT_TRANSPORT_LIMITS);
    const ofHttp2 = [
      "streamWindowBytes",
      "sessionWindowBytes",
      "maxConcurrentStreams",
      "streamResetsPerSecond",
    ];
    const isCut = (name: string) => name.endsWith("Ms") || ofHttp2.includes(name);
    expect(transportLimits(Object.fromEntries(names.map((name) => [name, value])))).toEqual(
      Object.fromEntries(names.map((name) => [name, isCut(name) ? 2 ** 31 - 1 : value])),
    );
    expect(transportLimits({ newcomerMs: value }).handshakeTimeoutMs).toBe(MAX_31_BITS);
  },
);

test("a request has room for the largest message, a full envelope and their framing, as far as 31 bits go", () => {
  const limits = transportLimits({ maxMessageBytes: 1_000_000, maxEnvelopeBytes: 500_000 });
  expect(maxRequestBytes(limits)).toBe(1_500_000 + 16 * 1024);
  expect(maxRequestBytes({ ...limits, maxMessageBytes: Number.POSITIVE_INFINITY })).toBe(MAX_31_BITS);
});

test("no default gets in the way of another one", () => {
  const limits = DEFAULT_TRANSPORT_LIMITS;
  // A client may end all its streams at once.
  expect(limits.streamResetBurst).toBeGreaterThanOrEqual(limits.maxConcurrentStreams);
  // Load balancers give an idle connection up first.
  expect(limits.idleConnectionMs).toBeGreaterThan(60_000);
  // A frozen peer is noticed as such, and not by the deadline of each envelope.
  expect(limits.pingIntervalMs + limits.pingTimeoutMs).toBeLessThan(limits.envelopeDeadlineMs);
  expect(limits.connectTimeoutMs).toBeLessThan(limits.envelopeDeadlineMs);
  expect(limits.backoffMinMs).toBeLessThan(limits.backoffMaxMs);
  // One stream that is not read leaves room for the others.
  expect(limits.streamWindowBytes).toBeLessThan(limits.sessionWindowBytes);
  expect(maxRequestBytes(limits)).toBeLessThan(limits.maxCallMemoryBytes);
  // No state is too large for its snapshot to arrive.
  expect(limits.maxSnapshotBytes).toBeGreaterThanOrEqual(2 ** 40);
  expect(limits.maxSnapshotSends).toBeLessThanOrEqual(limits.maxSnapshotReceives);
});

test.each([
  [{ maxRequestBufferBytes: 1, maxUnreadBytes: 2 }, 3],
  [{ maxRequestBufferBytes: 1, maxCallMemoryBytes: 9 }, 9],
])("the deprecated buffer limits %j give a memory budget of %i", (given, bytes) => {
  expect(transportLimits(given).maxCallMemoryBytes).toBe(bytes);
});
