// A modal confirmation dialog. The browser traps the focus in it and closes it on Escape.

import type { ComponentChildren } from "preact";
import { useEffect, useId, useRef, useState } from "preact/hooks";
import { messageOf, messageOfWrite, reasonOf } from "../calls.js";
import { usePageHold } from "./page-holds.js";

/** The context in which a confirmed action runs. */
export interface ActionContext {
  /** Fires when the dialog is closed. */
  readonly signal: AbortSignal;
  /** True if the user chose to force the action after the node refused it. */
  readonly force: boolean;
  readonly report: (step: string) => void;
}

export interface DialogProps {
  readonly title: string;
  readonly children: ComponentChildren;
  /** The label of the confirm button. */
  readonly action: string;
  readonly isDangerous?: boolean;
  /** True if the action changes nothing, so that a failure leaves no doubt. */
  readonly isReadOnly?: boolean;
  /** The label of the force option, which is offered after the node refuses. By default the action cannot be forced. */
  readonly forcing?: string;
  /** Runs the action. The dialog closes if it succeeds, and shows the error if it throws. */
  readonly onConfirm: (context: ActionContext) => Promise<void>;
  readonly onClose: () => void;
}

export function Dialog({
  title,
  children,
  action,
  isDangerous,
  isReadOnly,
  forcing,
  onConfirm,
  onClose,
}: DialogProps) {
  usePageHold("an open dialog");
  const element = useRef<HTMLDialogElement>(null);
  const titleId = useId();
  const [closed] = useState(() => new AbortController());
  const [step, setStep] = useState<string>();
  const [failure, setFailure] = useState<unknown>();
  const [force, setForce] = useState(false);
  useEffect(() => {
    element.current?.showModal();
    return () => closed.abort();
  }, [closed]);
  // Closing the native dialog makes the browser restore the focus.
  const close = () => element.current?.close();
  const confirm = async (event: Event) => {
    event.preventDefault();
    setStep("Working …");
    setFailure(undefined);
    try {
      await onConfirm({ signal: closed.signal, force, report: setStep });
      close();
    } catch (error) {
      setFailure(error);
      setStep(undefined);
    }
  };
  const canForce = forcing !== undefined && (force || reasonOf(failure) === "membershipRefused");
  return (
    <dialog ref={element} aria-labelledby={titleId} onClose={onClose}>
      <form onSubmit={confirm}>
        <h2 id={titleId}>{title}</h2>
        {children}
        {failure !== undefined && (
          <p class="notice bad" role="alert">
            {isReadOnly === true ? messageOf(failure) : messageOfWrite(failure)}
          </p>
        )}
        {canForce && (
          <label class="check">
            <input
              type="checkbox"
              checked={force}
              onChange={(event) => setForce(event.currentTarget.checked)}
            />
            {forcing}
          </label>
        )}
        {step !== undefined && <p role="status">{step}</p>}
        <div class="actions">
          <button type="button" onClick={close}>
            {step === undefined ? "Cancel" : "Stop waiting"}
          </button>
          <button
            type="submit"
            class={isDangerous === true ? "danger" : "primary"}
            disabled={step !== undefined}
          >
            {action}
          </button>
        </div>
      </form>
    </dialog>
  );
}
