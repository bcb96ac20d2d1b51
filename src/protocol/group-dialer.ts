// Dials a group's members in other processes, adding a header that names the group.

import type { Transport } from "@connectrpc/connect";
import type { GroupId } from "../raft/core/types.js";
import { GROUP_HEADER } from "../raft/transport/headers.js";
import type { PeerDialer } from "../rpc/dialing/peer-dialer.js";

/** Group 0 needs no header. */
export function groupDialer(dialer: PeerDialer, groupId: GroupId): PeerDialer {
  if (groupId === 0n) return dialer;
  const group = groupId.toString();
  const named = (headers: HeadersInit | undefined): Headers => {
    const all = new Headers(headers);
    all.set(GROUP_HEADER, group);
    return all;
  };
  const ofGroup = (transport: Transport): Transport => ({
    unary: (method, signal, timeoutMs, headers, ...call) =>
      transport.unary(method, signal, timeoutMs, named(headers), ...call),
    stream: (method, signal, timeoutMs, headers, ...call) =>
      transport.stream(method, signal, timeoutMs, named(headers), ...call),
  });
  return {
    dial: (address) => ofGroup(dialer.dial(address)),
    dialAnew: (address) => ofGroup(dialer.dialAnew?.(address) ?? dialer.dial(address)),
    neverSent: (error) => dialer.neverSent(error),
  };
}
