// A dialog to share the story as a link or as a test file.

import { useEffect, useRef, useState } from "preact/hooks";
import { download } from "../../console/parts/download.js";
import { pack } from "../session/link.js";
import { writeShort, writeTranscript } from "../story/lines.js";
import type { Playground } from "./controller.js";
import { Dialog } from "./dialog.js";

/** Messengers and mail programs may break links that are longer than this. */
const LONG_LINK = 8_000;

export function ShareDialog({ playground, close }: { playground: Playground; close: () => void }) {
  const [link, setLink] = useState("");
  const [isCopied, setCopied] = useState(false);
  const [problem, setProblem] = useState<string>();
  const field = useRef<HTMLInputElement>(null);
  const { steps, at } = playground;
  useEffect(() => {
    const write = async () => {
      const address = new URL(location.href);
      address.hash = `play=${await pack(writeShort(steps))}&at=${at}`;
      setLink(address.href);
    };
    write().catch(() => setProblem("This is too long for a link. Save it as a file."));
  }, []);
  const copy = async () => {
    try {
      await navigator.clipboard.writeText(link);
      setCopied(true);
      setProblem(undefined);
    } catch {
      field.current?.focus();
      setProblem("The browser blocked the clipboard. The link is selected: copy it yourself.");
    }
  };
  return (
    <Dialog title="Share" close={close}>
      <h3>A link</h3>
      <p>The link contains every step, and opens at the current one. Nothing is stored on a server.</p>
      <p class="link">
        <input
          ref={field}
          readOnly
          value={link}
          aria-label="Link"
          onFocus={({ currentTarget }) => currentTarget.select()}
        />
        {window.isSecureContext && (
          <button type="button" disabled={link === ""} onClick={() => void copy()}>
            {isCopied ? "Copied" : "Copy"}
          </button>
        )}
      </p>
      {problem !== undefined && (
        <p class="problem" role="alert">
          {problem}
        </p>
      )}
      {link.length > LONG_LINK && <p class="hint">Some programs truncate long links. A file is safer.</p>}
      <h3>A test</h3>
      <p>
        The file contains every step and its output. Put it into <code>test/raft/scenarios</code>, and{" "}
        <code>npm run scenarios</code> replays it and fails if the core behaves differently.
      </p>
      <button
        type="button"
        onClick={() => download("story.txt", [new TextEncoder().encode(writeTranscript(steps))])}
      >
        Save as a test
      </button>
    </Dialog>
  );
}
