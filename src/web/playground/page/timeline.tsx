// The playback controls: run, pause, step forward or back, and a slider over all steps.

import { type Playground, SPEEDS } from "./controller.js";

export function Timeline({ playground }: { playground: Playground }) {
  const { steps, at, isRunning, isAtEnd, speed } = playground;
  const toggle = () => (isRunning ? playground.pause() : playground.run());
  return (
    <fieldset class="timeline" aria-label="Time">
      <button type="button" class="primary" onClick={toggle} aria-keyshortcuts="Space" title="Key: Space">
        {isRunning ? "Pause" : isAtEnd ? "Run" : "Play"}
      </button>
      <button
        type="button"
        onClick={() => playground.goTo(at - 1)}
        disabled={at <= 1}
        aria-label="One step back"
        aria-keyshortcuts="ArrowLeft"
        title="One step back. Key: ←"
      >
        ←
      </button>
      <button
        type="button"
        onClick={() => playground.next()}
        aria-label="One step forward"
        aria-keyshortcuts="ArrowRight"
        title="One step forward. Key: →"
      >
        →
      </button>
      <input
        type="range"
        min={1}
        max={steps.length}
        value={at}
        aria-label="Step"
        aria-valuetext={`Step ${at} of ${steps.length}`}
        onInput={({ currentTarget }) => playground.goTo(Number(currentTarget.value))}
      />
      <span class="count">{`${at} / ${steps.length}`}</span>
      <select
        aria-label="Speed"
        value={speed}
        onChange={({ currentTarget }) => playground.setSpeed(Number(currentTarget.value))}
      >
        {SPEEDS.map((choice) => (
          <option key={choice} value={choice}>{`${choice}×`}</option>
        ))}
      </select>
    </fieldset>
  );
}
