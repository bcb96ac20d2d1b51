// Helpers to get the page's narration of a story's last command.

import { sentenceOf } from "../../../../src/web/playground/narration/remark.js";
import { Session } from "../../../../src/web/playground/session/session.js";

/** Returns the commands after which node 1 leads term 2 and the cluster is idle. */
export function led(options = ""): readonly string[] {
  return [`cluster 1 2 3 ${options}`, "automatic", "campaign 1", "stabilize"];
}

export function narrationOf(commands: readonly string[]): readonly string[] {
  const session = new Session();
  for (const command of commands) session.do(command);
  return (session.steps.at(-1)?.remarks ?? []).map(sentenceOf);
}
