// Reads the token and the certificates with which a command calls the cluster.

import { X509Certificate } from "node:crypto";
import { statSync } from "node:fs";
import { readPemSync, readTextFileSync } from "../embed/files/text-file.js";
import { type ClientTls, clientTls, TlsConfigInvalid } from "../embed/tls.js";
import { AccessConfigInvalid, parseTokenFile } from "../services/access/access-tokens.js";
import { messageOf } from "../util/thrown.js";
import { type ClientOptions, TOKEN_VARIABLE } from "./arguments.js";
import { CommandError, ExitStatus } from "./exit-status.js";

const CACHE_MS = 200;

/** What came from pipes and terminals, as /dev/stdin and `<(…)`, by their paths: a second read would find nothing, or wait. */
const piped = new Map<string, string>();

/** Files are replaced while a command runs, and in the middle of that they are of no use: then the last ones go on. */
export function readAgain<Value>(read: () => Value): () => Value {
  let value = read();
  let readMs = performance.now();
  return () => {
    if (performance.now() - readMs < CACHE_MS) return value;
    readMs = performance.now();
    try {
      value = read();
    } catch {
      // As above.
    }
    return value;
  };
}

/** What the files of TLS hold; undefined when none is named. @throws CommandError when they cannot be used */
export function readClientTls({ tls, tlsCa, tlsCert, tlsKey }: ClientOptions): ClientTls | undefined {
  if (tls !== true && tlsCa === undefined && tlsCert === undefined && tlsKey === undefined) return undefined;
  try {
    return clientTls({ ca: readPem(tlsCa), cert: readPem(tlsCert), key: readPem(tlsKey) });
  } catch (error) {
    if (error instanceof TlsConfigInvalid) throw new CommandError(ExitStatus.usage, error.message);
    throw error;
  }
}

/** The token of --token-file, else of the environment. @throws CommandError when either holds none */
export function readToken({ tokenFile = "", withoutToken }: ClientOptions): string | undefined {
  const { [TOKEN_VARIABLE]: token = "" } = process.env;
  if (withoutToken === true || (tokenFile === "" && token === "")) return undefined;
  try {
    return tokenFile === ""
      ? parseTokenFile(token, TOKEN_VARIABLE)
      : parseTokenFile(readFileOrPipe(tokenFile, readTextFileSync), tokenFile);
  } catch (error) {
    if (error instanceof AccessConfigInvalid) throw new CommandError(ExitStatus.usage, error.message);
    throw new CommandError(
      ExitStatus.usage,
      `the token file ${tokenFile} cannot be read: ${messageOf(error)}`,
    );
  }
}

/** Why nodes refuse the certificate of this client: they close the connection without a word. Never throws. */
export function certificateProblem({ tlsCert }: ClientOptions): string | undefined {
  if (tlsCert === undefined) return undefined;
  let certificate: X509Certificate;
  try {
    certificate = new X509Certificate(readFileOrPipe(tlsCert, readPemSync));
  } catch {
    // It is being replaced, which must not hide the failure that was to be explained.
    return undefined;
  }
  const { validFrom, validTo } = certificate;
  const renew = "use one that is valid now";
  if (Date.parse(validTo) < Date.now())
    return `the certificate in ${tlsCert} has expired on ${validTo}: ${renew}`;
  if (Date.parse(validFrom) <= Date.now()) return undefined;
  return `the certificate in ${tlsCert} is valid only from ${validFrom} on: ${renew}, or set this machine's clock`;
}

function readPem(file: string | undefined): string | undefined {
  if (file === undefined) return undefined;
  try {
    return readFileOrPipe(file, readPemSync);
  } catch (error) {
    throw new CommandError(ExitStatus.usage, `the PEM file ${file} cannot be read: ${messageOf(error)}`);
  }
}

function readFileOrPipe(path: string, read: (path: string) => string): string {
  if (!piped.has(path) && statSync(path, { throwIfNoEntry: false })?.isFile() === false) {
    piped.set(path, read(path));
  }
  return piped.get(path) ?? read(path);
}
