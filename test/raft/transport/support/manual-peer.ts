// A peer whose responses to envelopes the test controls.

import { fromBinary } from "@bufbuild/protobuf";
import type { ConnectRouter } from "@connectrpc/connect";
import { onTestFinished } from "vitest";
import { MessageSchema } from "../../../../src/gen/eraftpb_pb.js";
import { type GroupRejection, PlacementCenterService } from "../../../../src/gen/service_pb.js";
import { listenHttp2 } from "../../../../src/raft/transport/listeners.js";

/** Serves the routes until the test ends. Resolves with the address. */
export async function serve(routes: (router: ConnectRouter) => void): Promise<string> {
  const listener = await listenHttp2({ host: "127.0.0.1", port: 0, routes, shutdownGraceMs: 1 });
  onTestFinished(() => listener.close());
  return `127.0.0.1:${listener.address.port}`;
}

export interface ManualPeer {
  readonly address: string;
  /** The received envelopes, each as the indexes of its messages: "1 2". */
  readonly arrived: readonly string[];
  /** Acknowledges the envelope, except for the rejected groups. */
  respond(envelope: string, ...rejected: GroupRejection[]): void;
}

export async function startManualPeer(): Promise<ManualPeer> {
  const arrived: string[] = [];
  const responses = new Map<string, (response: { rejected: GroupRejection[] }) => void>();
  const address = await serve((router) =>
    router.rpc(PlacementCenterService.method.sendRaftMessage, ({ message: own, groups }) => {
      const messages = [...own, ...groups.flatMap(({ message }) => message)];
      const envelope = messages.map((bytes) => fromBinary(MessageSchema, bytes).index).join(" ");
      arrived.push(envelope);
      return new Promise((resolve) => responses.set(envelope, resolve));
    }),
  );
  return { address, arrived, respond: (envelope, ...rejected) => responses.get(envelope)?.({ rejected }) };
}
