// Lets a test decide when an operation continues.

export interface Gate {
  readonly opened: Promise<void>;
  readonly open: () => void;
}

/** Returns a promise that resolves when the test calls `open`. */
export function gate(): Gate {
  let open = (): void => undefined;
  const opened = new Promise<void>((resolve) => {
    open = resolve;
  });
  return { opened, open };
}
