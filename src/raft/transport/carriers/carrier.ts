// What the three ways of sending an envelope have in common.

import {
  type GroupRejection,
  PlacementCenterService,
  SendRaftMessageResponseSchema,
} from "../../../gen/service_pb.js";
import { decodeMessage } from "../../../util/protobuf/codec.js";
import type { EncodedEnvelope } from "../wire/envelope.js";

export const SEND_RAFT_MESSAGE_PATH = `/${PlacementCenterService.typeName}/SendRaftMessage`;

export type RequestHeaders = Readonly<Record<string, string>>;

export type Outcome =
  | {
      readonly isDelivered: true;
      readonly rejected: readonly GroupRejection[];
      /** Undefined if the peer was not asked to confirm this envelope at once. */
      readonly roundTripMs?: number | undefined;
    }
  | { readonly isDelivered: false; readonly error: unknown };

export interface Envelope extends EncodedEnvelope {
  /** Whether something waits for the outcome, so that it must be confirmed at once. */
  readonly isAwaited: boolean;
  /** Is called once. */
  readonly settle: (outcome: Outcome) => void;
}

/** Delivers envelopes in order, and settles each of them. */
export interface Carrier {
  /** The number of envelopes without an outcome. */
  readonly inFlight: number;
  /** Whether it takes an envelope while others are in flight. */
  readonly isPipelined: boolean;
  send(envelope: Envelope, headers: RequestHeaders): void;
  /** Fails the envelopes in flight, and ignores later responses to them. */
  abort(error: unknown): void;
  /** Asks the peer to confirm the envelopes in flight, if it does not do so by itself. */
  confirm?(): void;
  /** Is called regularly while envelopes are in flight. */
  tick?(): void;
}

export function failAll(envelopes: readonly Envelope[], error: unknown): void {
  for (const { settle } of envelopes) settle({ isDelivered: false, error });
}

/** Returns the outcome of a successful SendRaftMessage call. Other implementations may put anything into the response. */
export function outcomeOf(response: Uint8Array, roundTripMs: number): Outcome {
  try {
    const { rejected } = decodeMessage(SendRaftMessageResponseSchema, response);
    return { isDelivered: true, rejected, roundTripMs };
  } catch {
    return { isDelivered: true, rejected: [], roundTripMs };
  }
}
