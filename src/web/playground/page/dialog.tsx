// A modal dialog. The browser traps the focus in it and closes it on Escape.

import type { ComponentChildren } from "preact";
import { useEffect, useRef } from "preact/hooks";

interface Props {
  readonly title: string;
  readonly close: () => void;
  readonly children: ComponentChildren;
}

export function Dialog({ title, close, children }: Props) {
  const element = useRef<HTMLDialogElement>(null);
  useEffect(() => element.current?.showModal(), []);
  // Closing the native dialog makes the browser restore the focus.
  const closeIt = () => element.current?.close();
  return (
    <dialog ref={element} aria-label={title} onClose={close}>
      <div class="inside">
        <header>
          <h2>{title}</h2>
          <button type="button" class="quiet" onClick={closeIt}>
            Close
          </button>
        </header>
        {children}
      </div>
    </dialog>
  );
}
