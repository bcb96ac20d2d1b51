// Opens the token file and the peer token file of a node, which are reloaded while it runs.

import type { Clock } from "../../util/clock.js";
import type { Logger } from "../../util/logger.js";
import { messageOf } from "../../util/thrown.js";
import { WatchedFile, type WatchedFileOptions } from "../files/watched-file.js";
import {
  AccessConfigInvalid,
  parseTokenFile,
  parseTokens,
  remainingTokens,
  type TokenTable,
} from "../services/access/access-tokens.js";
import type { AccessSettings } from "./access-options.js";
import { requirePrivatePeerToken } from "./private-files.js";

export interface TokenFiles {
  readonly tokens: WatchedFile<TokenTable> | undefined;
  readonly peerToken: WatchedFile<string> | undefined;
}

/** Together with the time for which a file may be invalid, this revokes a token within three seconds. */
const DEFAULT_RELOAD_INTERVAL_MS = 1_000;

/** Leaves nothing open if it fails. @throws AccessConfigInvalid */
export async function openTokenFiles(
  { access = {}, clock, logger }: AccessSettings & { readonly clock: Clock },
  onChange: (tokens: TokenTable) => void,
): Promise<TokenFiles> {
  const { tokensFile, peerTokenFile, reloadIntervalMs: intervalMs = DEFAULT_RELOAD_INTERVAL_MS } = access;
  const common = { clock, logger, intervalMs };
  let tokens: TokenFiles["tokens"];
  let peerToken: TokenFiles["peerToken"];
  try {
    tokens = await open(tokensFile, {
      ...common,
      what: "token file",
      parse: parseTokens,
      salvage: (text, valid) => remainingTokens(text, valid, peerToken?.current),
      onChange,
    });
    peerToken = await open(
      peerTokenFile,
      { ...common, what: "peer token file", parse: parseTokenFile },
      requirePrivatePeerToken,
    );
    return { tokens, peerToken };
  } catch (error) {
    tokens?.close();
    throw error;
  }
}

async function open<T>(
  path: string | undefined,
  options: Omit<WatchedFileOptions<T>, "path">,
  check?: (path: string, logger: Logger) => void,
): Promise<WatchedFile<T> | undefined> {
  if (path === undefined) return undefined;
  try {
    check?.(path, options.logger);
    return await WatchedFile.open({ ...options, path });
  } catch (error) {
    const isInvalid = error instanceof AccessConfigInvalid;
    const problem = isInvalid ? error.message : `the ${options.what} cannot be read: ${messageOf(error)}`;
    throw new AccessConfigInvalid(problem, { cause: error });
  }
}
