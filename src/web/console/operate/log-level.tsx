// Shows and changes the log level of the node that served the page.

import { useState } from "preact/hooks";
import { admin, messageOfWrite } from "../calls.js";
import { useLoaded } from "../parts/use-loaded.js";

export function LogLevel({ onDone }: { readonly onDone: (message: string) => void }) {
  const [version, setVersion] = useState(0);
  const [problem, setProblem] = useState<string>();
  const known = useLoaded((signal) => admin.logLevel({}, { signal }), [version]);
  if (known.kind === "failed") return <span class="muted">{known.why}</span>;
  const change = async (level: string) => {
    setProblem(undefined);
    try {
      await admin.logLevel({ level });
      onDone(
        `This node logs ${level === "configured" ? "at its configured level" : `at level ${level}`}, within a second.`,
      );
    } catch (error) {
      setProblem(messageOfWrite(error));
    }
    setVersion(version + 1);
  };
  const { level, levels } = known.value ?? { level: "", levels: [] };
  return (
    <>
      {problem !== undefined && <span class="bad-text">{problem}</span>}
      <select
        aria-label="Log level"
        value={level}
        onChange={(event) => void change(event.currentTarget.value)}
      >
        {levels.map((each) => (
          <option key={each}>{each}</option>
        ))}
      </select>
    </>
  );
}
