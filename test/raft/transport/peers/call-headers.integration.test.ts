// The headers of calls to peers are always current, and are the same object until they change.

import * as fc from "fast-check";
import { expect, onTestFinished, test } from "vitest";
import { clusterHeader, IDENTITY_HEADER, identityHeaders } from "../../../../src/raft/transport/headers.js";
import { PeerHeaders } from "../../../../src/raft/transport/peers/peer-connector.js";
import { propertyRuns } from "../../../support/property.js";
import { append, heartbeat, snapshotMessage } from "../support/doubles.js";
import { introduce, startTestNode } from "../support/pair.js";

const identity = { id: 7n, clusterId: "c", incarnation: "i", advertisedAddress: "h:1" };

test("every call carries the current authorization and identity", async () => {
  const shown = fc.record({
    authorization: fc.constantFrom(undefined, "Bearer a", "Bearer b"),
    stores: fc.constantFrom("x", "y"),
  });
  await fc.assert(
    fc.property(fc.array(shown, { minLength: 1, maxLength: 10 }), fc.boolean(), (steps, hasStores) => {
      let now = steps[0];
      const { now: headers } = new PeerHeaders(
        {
          ...identity,
          authorization: () => now?.authorization,
          ...(hasStores && { identityHeader: () => now?.stores ?? "" }),
        },
        2n,
      );
      let last: Readonly<Record<string, string>> = {};
      for (const step of steps) {
        now = step;
        const expected = {
          ...identityHeaders(identity),
          "raft-to": "2",
          ...(hasStores && { [IDENTITY_HEADER]: step.stores }),
          ...(step.authorization !== undefined && { authorization: step.authorization }),
        };
        const isSame =
          JSON.stringify(Object.entries(last).sort()) === JSON.stringify(Object.entries(expected).sort());
        const before = { ...last };
        const given = headers();
        expect(given).toEqual(expected);
        expect(given === last).toBe(isSame);
        // Earlier headers must not be modified, because their calls may not have left yet.
        expect(last).toEqual(before);
        last = given;
      }
    }),
    propertyRuns(100),
  );
});

test("any cluster ID fits in a header, and valid ones are not escaped", async () => {
  const name = fc.string({ unit: "grapheme", minLength: 1, maxLength: 20 });
  const property = fc.property(
    fc.oneof(name, fc.constantFrom(" a", "a ", "a\tb", "a\nb", "\u0080")),
    (id) => {
      const header = clusterHeader(id);
      expect(new Headers({ cluster: header }).get("cluster")).toBe(header);
      if (header !== id) expect(decodeURIComponent(header)).toBe(id);
    },
  );
  await fc.assert(property, propertyRuns(300));
  for (const id of ["prod", "my cluster", "größe", "50%"]) expect(clusterHeader(id)).toBe(id);
});

test("every request carries the current headers, including snapshots", async () => {
  let token = "";
  const shown = new Set<string>();
  const one = await startTestNode({
    id: 1n,
    sending: { authorization: () => `Bearer ${token}`, identityHeader: () => `folder ${token}` },
  });
  const two = await startTestNode({
    id: 2n,
    guard: ({ method, authorization }) => {
      shown.add(`${method.name}: ${authorization}`);
      // Otherwise the guard would be asked about the old streams every second.
      return { onWithdrawn: () => () => {} };
    },
    receiving: { verifyPeer: (_, identityHeader) => void shown.add(identityHeader) },
  });
  onTestFinished(async () => {
    await one.close();
    await two.close();
  });
  introduce(one, two);
  for (const [nth, next] of ["a", "b"].entries()) {
    token = next;
    shown.clear();
    one.snapshots.bodies.set(next, new Uint8Array(1_000));
    one.transport.send([heartbeat(1n, 2n), append(1n, 2n, 1n), snapshotMessage(1n, 2n, next, 1_000)]);
    await two.inbox.until(({ stepped }) => stepped.length === 3 * (nth + 1));
    await one.inbox.until(({ snapshotReports }) => snapshotReports.length === nth + 1);
    // Envelopes need calls only until their stream is confirmed.
    shown.delete(`SendRaftMessage: Bearer ${next}`);
    await expect
      .poll(() => [...shown].sort())
      .toEqual([`InstallSnapshot: Bearer ${next}`, `StreamRaftMessages: Bearer ${next}`, `folder ${next}`]);
  }
});
