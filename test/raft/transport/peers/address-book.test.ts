// Tests which address is used when groups disagree about a node.

import * as fc from "fast-check";
import { expect, test } from "vitest";
import { AddressBook } from "../../../../src/raft/transport/peers/address-book.js";
import { propertyRuns } from "../../../support/property.js";

const none = new Map<bigint, string>();

test("matches a plain list for any sequence of memberships and learned addresses", async () => {
  const ids = [2n, 3n, 4n, 5n];
  // Most steps concern one node, so that groups often agree on it and often disagree.
  const id = fc.constantFrom(2n, 2n, 2n, ...ids);
  const address = fc.constantFrom("a:1", "b:1", "b:1", "c:1");
  const step = fc.oneof(
    fc.record({
      group: fc.nat(2),
      names: fc.uniqueArray(fc.tuple(id, address), {
        selector: ([id]) => id,
        maxLength: 4,
      }),
    }),
    fc.record({ id, advertises: address }),
  );
  const property = fc.property(fc.array(step, { maxLength: 40, size: "max" }), (steps) => {
    const book = new AddressBook(2);
    const groups = [none, none, none];
    /** A node's latest address comes last. */
    let named: { readonly id: bigint; readonly at: string }[] = [];
    let learned: typeof named = [];
    const isNamed = (id: bigint, at?: string) =>
      groups.some((members) => members.has(id) && (at === undefined || members.get(id) === at));
    for (const action of steps) {
      if ("advertises" in action) {
        const { id, advertises: at } = action;
        const same = (each: { readonly id: bigint; readonly at: string }) => each.id === id && each.at === at;
        let forgotten: bigint | undefined;
        if (isNamed(id, at)) named = [...named.filter((each) => !same(each)), { id, at }];
        else if (!isNamed(id) && !learned.some(same)) {
          learned = [...learned.filter((each) => each.id !== id), { id, at }];
          if (learned.length > 2) forgotten = learned.shift()?.id;
        }
        expect(book.learn(id, at)).toBe(forgotten);
      } else {
        const [before = none, after] = [groups[action.group], new Map(action.names)];
        for (const [id, at] of after) {
          if (!isNamed(id, at)) named.push({ id, at });
          if (before.get(id) !== at) learned = learned.filter((each) => each.id !== id);
        }
        groups[action.group] = after;
        named = named.filter(({ id, at }) => isNamed(id, at));
        book.replace(before, after);
      }
      const expected = ids.map(
        (id) => (isNamed(id) ? named : learned).findLast((each) => each.id === id)?.at,
      );
      expect(ids.map((id) => book.addressOf(id))).toEqual(expected);
      expect([...book.members].sort()).toEqual(ids.filter((id) => isNamed(id)));
    }
  });
  await fc.assert(property, propertyRuns(60));
});
