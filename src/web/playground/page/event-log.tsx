// Lists the events, latest first, and shows whether Raft's safety properties still hold.

import { sentenceOf } from "../narration/remark.js";
import { SAFETY_PROPERTIES } from "../session/safety.js";
import type { Step } from "../session/session.js";
import type { Playground } from "./controller.js";

const MAX_STEPS_SHOWN = 40;

export function EventLog({ playground }: { playground: Playground }) {
  const { steps, at } = playground;
  const shown: (readonly [number, Step])[] = [];
  for (let number = at; number > 0 && shown.length < MAX_STEPS_SHOWN; number -= 1) {
    const step = steps[number - 1];
    if (step === undefined || (step.remarks.length === 0 && number !== at)) continue;
    shown.push([number, step]);
  }
  return (
    <section class="telling" aria-labelledby="telling-title">
      <h2 id="telling-title">What happened</h2>
      <ol aria-live={playground.isRunning ? "off" : "polite"}>
        {shown.map(([number, step]) => (
          <li key={number} class={number === at ? "latest" : ""}>
            <button
              type="button"
              class="quiet"
              title={`Go to step ${number}`}
              onClick={() => playground.goTo(number)}
            >
              {number}
            </button>
            <StepEvents step={step} isLatest={number === at} />
          </li>
        ))}
      </ol>
    </section>
  );
}

interface StepProps {
  readonly step: Step;
  readonly isLatest: boolean;
}

function StepEvents({ step, isLatest }: StepProps) {
  const { remarks, command, output } = step;
  return (
    <div>
      {remarks.map((remark) => (
        <p key={remark.words} class={remark.weight}>
          {sentenceOf(remark)}
        </p>
      ))}
      {remarks.length === 0 && command === "run" && <p>Time passes.</p>}
      {isLatest && (
        <details open={remarks.length === 0 && output !== "ok"}>
          <summary>
            <code>{command}</code>
          </summary>
          <pre>{output}</pre>
        </details>
      )}
    </div>
  );
}

export function SafetyProperties({ steps }: { steps: readonly Step[] }) {
  const violations = steps.flatMap((step) => step.violations);
  return (
    <section class="promises" aria-labelledby="promises-title">
      <h2 id="promises-title">What Raft promises</h2>
      <ul>
        {Object.entries(SAFETY_PROPERTIES).map(([name, words]) => {
          const violation = violations.find(({ property }) => property === name);
          return (
            <li key={name} class={violation === undefined ? "kept" : "broken"}>
              {words}
              {violation !== undefined && <strong>: {violation.what}</strong>}
            </li>
          );
        })}
      </ul>
    </section>
  );
}
