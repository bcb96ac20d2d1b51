// Animates the messages in flight. During playback, a message reaches its receiver just as it is delivered. Otherwise it waits
// partway, and completes its flight when the user delivers it.

import { useLayoutEffect, useRef } from "preact/hooks";
import { MessageType, type NodeId, type Message as RaftMessage } from "../../../raft/core/index.js";
import { nameOf } from "../narration/messages.js";
import type { FinishedFlight } from "../session/finished-flights.js";
import type { Flight } from "../story/wire.js";
import type { Playground } from "./controller.js";
import { onTheWay, type Point } from "./geometry.js";
import { isMotionReduced } from "./hooks.js";

/** The point on its path at which an undelivered message waits. */
const RESTING = 0.4;
const TO_REST_MS = 250;
/** How long a manually delivered message takes to reach its receiver. The responses start only after that. */
const LAST_WAY_MS = 300;

/** Returns the CSS classes of a message. Votes, entries and heartbeats have different shapes, and responses are hollow. */
function formOf({ msgType }: RaftMessage): string {
  switch (msgType) {
    case MessageType.MsgRequestPreVote:
    case MessageType.MsgRequestVote:
    case MessageType.MsgTimeoutNow:
      return "ballot";
    case MessageType.MsgRequestPreVoteResponse:
    case MessageType.MsgRequestVoteResponse:
      return "ballot response";
    case MessageType.MsgHeartbeat:
      return "pulse";
    case MessageType.MsgHeartbeatResponse:
      return "pulse response";
    case MessageType.MsgAppendResponse:
      return "entries response";
    default:
      return "entries";
  }
}

interface Props {
  readonly playground: Playground;
  readonly places: ReadonlyMap<NodeId, Point>;
}

export function Messages({ playground, places }: Props) {
  const finished = isMotionReduced() ? [] : playground.finished;
  const flights = [...finished.map(({ flight }) => flight), ...playground.view.flights];
  const onLink = new Map<string, number>();
  return (
    <>
      {flights
        .sort((one, other) => one.number - other.number)
        .map((flight) => {
          const { from, to } = flight.message;
          const start = places.get(from);
          const end = places.get(to);
          const place = onLink.get(`${from}-${to}`) ?? 0;
          onLink.set(`${from}-${to}`, place + 1);
          if (start === undefined || end === undefined) return null;
          const way = (progress: number) => cssOf(onTheWay(start, end, progress, place));
          // The key includes the positions, so that the message is remounted when the nodes move.
          const key = `${flight.number} ${cssOf(start)} ${cssOf(end)}`;
          const fate = finished.find((one) => one.flight.number === flight.number);
          return <Message key={key} playground={playground} flight={flight} way={way} fate={fate} />;
        })}
    </>
  );
}

function cssOf({ x, y }: Point): string {
  return `${x.toFixed(1)}px ${y.toFixed(1)}px`;
}

interface MessageProps {
  readonly playground: Playground;
  readonly flight: Flight;
  /** Returns the CSS position for a progress between 0 and 1. */
  readonly way: (progress: number) => string;
  /** Undefined while the message is in flight. */
  readonly fate: FinishedFlight | undefined;
}

function Message({ playground, flight, way, fate }: MessageProps) {
  const { number, message, isHeld } = flight;
  const element = useRef<HTMLButtonElement>(null);
  /** Undefined until the message has started to move. */
  const hasFlown = useRef<boolean | undefined>(undefined);
  const arrivesAtMs = isHeld || fate !== undefined ? undefined : playground.nextStepAtMs;
  const isStill = isMotionReduced();
  const resting = way(RESTING);

  useLayoutEffect(() => {
    const { current } = element;
    if (current === null || isStill) return;
    // A paused message stays where it is.
    if (arrivesAtMs === undefined && fate === undefined && hasFlown.current === true) return;
    const isResponse =
      hasFlown.current === undefined && playground.finished.some(({ hasArrived }) => hasArrived);
    hasFlown.current = arrivesAtMs !== undefined;
    const from = getComputedStyle(current).translate;
    const [goal, duration] =
      fate !== undefined
        ? [fate.hasArrived ? way(1) : from, LAST_WAY_MS]
        : arrivesAtMs === undefined
          ? [resting, TO_REST_MS]
          : [way(1), Math.max(arrivesAtMs - performance.now(), 0)];
    const flying = current.animate(
      { translate: [from, goal], opacity: fate !== undefined ? [1, 1, 0] : isResponse ? [0, 1, 1] : 1 },
      { duration, delay: isResponse ? LAST_WAY_MS : 0, easing: "linear", fill: "both" },
    );
    return () => {
      if (current.isConnected) flying.commitStyles();
      current.style.opacity = "";
      flying.cancel();
    };
  }, [arrivesAtMs, fate, resting]);

  const { choice } = playground;
  const isChosen = choice?.kind === "message" && choice.number === number;
  const name = `From node ${message.from} to node ${message.to}: ${nameOf(message)}`;
  return (
    <button
      ref={element}
      type="button"
      class={`message ${formOf(message)}${isHeld ? " held" : ""}`}
      style={{ translate: way(isStill ? RESTING : 0) }}
      title={name}
      aria-label={isHeld ? `${name} (held)` : name}
      aria-hidden={fate !== undefined || undefined}
      disabled={fate !== undefined}
      aria-pressed={isChosen}
      onClick={() => playground.choose(isChosen ? undefined : { kind: "message", number })}
    />
  );
}
