// The sending side of the network for a process with one group.

import type { PeerInbox, PeerTransport, SnapshotStore } from "../node/ports.js";
import { addressProblem } from "./headers.js";
import { createHostTransport, type HostTransport, type HostTransportOptions } from "./host-transport.js";

/** Options for `createConnectTransport`. */
export interface ConnectTransportOptions extends HostTransportOptions {
  readonly inbox: PeerInbox;
  readonly snapshots: SnapshotStore;
  /** @deprecated the old name of `identityHeader` */
  readonly introduction?: (() => string) | undefined;
}

/** The `PeerTransport` of a process with one group, with its metrics and the hooks that the receiving side calls. */
export interface ConnectPeerTransport
  extends PeerTransport,
    Pick<HostTransport, "metrics" | "learnAddress" | "observeIncarnation" | "observeConnection"> {}

/**
 * Creates a transport that connects to each peer when it first has a message for it.
 * @throws RangeError if a limit is invalid, or the advertised address is not `host:port`
 */
export function createConnectTransport(options: ConnectTransportOptions): ConnectPeerTransport {
  const { inbox, snapshots, identityHeader = options.introduction } = options;
  const host = createHostTransport({ ...options, identityHeader });
  const group = host.group(0n, inbox, snapshots);
  return {
    maxCommandBytes: group.maxCommandBytes,
    addressProblem,
    isDown: (id) => group.isDown?.(id) === true,
    send: (messages) => group.send(messages),
    setMembers: (addresses) => group.setMembers(addresses),
    metrics: () => host.metrics(),
    learnAddress: (id, address) => host.learnAddress(id, address),
    observeIncarnation: (id, incarnation) => host.observeIncarnation(id, incarnation),
    observeConnection: (id, connection) => host.observeConnection(id, connection),
    close: () => host.close(),
  };
}
