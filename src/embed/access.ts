// Access control of a node: its file of tokens, its own token, and the rules for those who come without one, joined to
// the listeners, the pages of operators and the connections to other nodes.

import { stat } from "node:fs/promises";
import type { Message } from "@bufbuild/protobuf";
import type { HandlerContext } from "@connectrpc/connect";
import type { Clock, Logger } from "../node/ports.js";
import { connectionOfRequest, type NodeRequest } from "../rpc/adapters/pages.js";
import { type CallGuard, guardedCall, shownWith, UNAUTHENTICATED } from "../rpc/calls/call-guard.js";
import { type Connection, isLoopback } from "../rpc/calls/connection.js";
import { AccessControl, type ErrorTranslator, type RequestFilter } from "../services/access/access.js";
import { needsNoAuthentication, type ServiceRoles } from "../services/access/access-policy.js";
import {
  AccessConfigInvalid,
  bearer,
  parseTokenFile,
  parseTokens,
  type TokenTable,
} from "../services/access/access-tokens.js";
import type { Caller, Identity, StoreUsers } from "../services/access/authenticator.js";
import type { KeyUses } from "../services/access/key-limits.js";
import { formatAddress, type HostAndPort } from "../services/address.js";
import type { ServiceError } from "../services/connect-errors.js";
import type { PrometheusText } from "../services/monitoring/prometheus-text.js";
import { messageOf } from "../util/thrown.js";
import { WatchedFile } from "./files/watched-file.js";
import { isLoopbackHost, type TlsOptions } from "./tls.js";

/** Who may do what; see docs/security.md. */
export interface AccessOptions {
  /**
   * TOML: `[[token]]` with `name`, `roles`, `sha256`. Read again while the node runs. Absent: there are no tokens, and
   * callers from this machine, or with a verified certificate, may do everything.
   */
  readonly tokensFile?: string | undefined;
  /** Holds the token, with the role `peer`, that this node shows to others. Needed with tokens, unless TLS is mutual. */
  readonly peerTokenFile?: string | undefined;
  /** Callers without token and certificate may do everything, wherever they are. Default false. */
  readonly anonymous?: boolean | undefined;
  /** The roles that open the embedder's own services, by full name. Default: `admin`. */
  readonly serviceRoles?: ServiceRoles | undefined;
  /** How often the files are looked at. Default 2,000. */
  readonly reloadIntervalMs?: number | undefined;
}

/** What a store adds to the rules of access. */
export interface StoreRules {
  /** Which keys a request reads and writes, for tokens that are limited to some, or to reading. */
  readonly keyUses: KeyUses;
  /** Turns a rejection into the error that the clients of a method know. Default: it is passed on as it is. */
  readonly translateError?: ErrorTranslator | undefined;
  /** Default: a rejected request ends its stream. */
  readonly filterRequest?: RequestFilter | undefined;
  /** @deprecated the old name of `translateError` */
  readonly wording?: ErrorTranslator | undefined;
  /** @deprecated the old name of `filterRequest` */
  readonly withhold?: RequestFilter | undefined;
  /** The users of the store. Default: none. */
  readonly users?: StoreUsers | undefined;
}

export interface NodeAccessOptions {
  readonly access?: AccessOptions | undefined;
  readonly tls?: TlsOptions | undefined;
  readonly insecurePeers?: boolean | undefined;
  /** Where this node is reached, by what that is called. */
  readonly addresses: Readonly<Record<string, HostAndPort | undefined>>;
  /** Undefined as long as there is no store. */
  readonly rules?: (() => StoreRules | undefined) | undefined;
  /** Resolves when the store here has everything that was acknowledged. */
  readonly catchUp?: (() => Promise<unknown>) | undefined;
  /** Other nodes belong to the cluster, or may. */
  readonly hasPeers: boolean;
  readonly clock: Clock;
  readonly logger: Logger;
}

const DEFAULT_RELOAD_INTERVAL_MS = 2_000;
const READABLE_BY_ALL = 0o004;

export class NodeAccess {
  readonly #control: AccessControl;
  readonly #tls: TlsOptions | undefined;
  readonly #tokens: WatchedFile<TokenTable> | undefined;
  readonly #peerToken: WatchedFile<string> | undefined;

  private constructor(
    control: AccessControl,
    tls: TlsOptions | undefined,
    tokens: WatchedFile<TokenTable> | undefined,
    peerToken: WatchedFile<string> | undefined,
  ) {
    this.#control = control;
    this.#tls = tls;
    this.#tokens = tokens;
    this.#peerToken = peerToken;
  }

  /** @throws AccessConfigInvalid when a file is of no use, or callers could not be authenticated */
  static async load(options: NodeAccessOptions): Promise<NodeAccess> {
    const { access = {}, tls, clock, logger } = options;
    requireAuthentication(options);
    const common = { clock, logger, intervalMs: access.reloadIntervalMs ?? DEFAULT_RELOAD_INTERVAL_MS };
    let control: AccessControl | undefined;
    const opened: { close(): void }[] = [];
    const open = async <T>(
      path: string | undefined,
      what: string,
      parse: (text: string, path: string) => T,
      onChange: (value: T) => void,
    ): Promise<WatchedFile<T> | undefined> => {
      if (path === undefined) return undefined;
      try {
        const file = await WatchedFile.open({ ...common, path, what, parse, onChange });
        opened.push(file);
        return file;
      } catch (error) {
        for (const file of opened) file.close();
        if (error instanceof AccessConfigInvalid)
          throw new AccessConfigInvalid(error.message, { cause: error });
        const why = messageOf(error);
        throw new AccessConfigInvalid(`the ${what} cannot be read: ${why}`, { cause: error });
      }
    };
    const tokens = await open(access.tokensFile, "token file", parseTokens, (table) =>
      control?.replaceTokens(table),
    );
    if (access.peerTokenFile !== undefined) await warnIfReadable(access.peerTokenFile, logger);
    const peerToken = await open(access.peerTokenFile, "peer token file", parseTokenFile, () => {});
    control = new AccessControl({
      tokens: tokens?.current,
      // A sender that is trusted as a peer without TLS could have any entry written to the log.
      anonymous: access.anonymous === true || (tokens === undefined && options.insecurePeers === true),
      serviceRoles: access.serviceRoles,
      keyUses: (method, request) => options.rules?.()?.keyUses(method, request),
      users: () => options.rules?.()?.users,
      catchUp: options.catchUp,
      translateError: (method, refusal, isAnonymous) => {
        const { wording, translateError = wording } = options.rules?.() ?? {};
        return translateError?.(method, refusal, isAnonymous) ?? refusal;
      },
      filterRequest: (request, refusal) => {
        const { withhold, filterRequest = withhold } = options.rules?.() ?? {};
        return filterRequest?.(request, refusal) ?? false;
      },
      logger,
      clock,
    });
    warnOfOpenAccess(options, tokens?.current, peerToken?.current);
    return new NodeAccess(control, tls, tokens, peerToken);
  }

  /** For the listeners. */
  readonly guard: CallGuard = (call, requestBytes) =>
    needsNoAuthentication(call.method)
      ? UNAUTHENTICATED
      : this.#control.admitCall(call.method, this.#caller(call.connection, call), requestBytes);

  /** Authorizes a unary call once more that was accepted. @throws ConnectError as the guard does */
  reauthorize({ method, values, requestHeader }: HandlerContext, request: Message): void {
    const call = guardedCall({ method, contextValues: values, header: requestHeader });
    this.#control.authorizeCall(method, this.#caller(call.connection, call))?.authorizeRequest?.(request);
  }

  /** Who makes a call that was accepted. @throws ServiceError `unauthenticated` when the token was withdrawn meanwhile */
  identify({ values, requestHeader }: HandlerContext): Identity {
    const { connection, ...headers } = shownWith({ contextValues: values, header: requestHeader });
    return this.#control.identify(this.#caller(connection, headers));
  }

  /** For the pages of operators: why not, if not. */
  authorizePage(path: string, request: NodeRequest): ServiceError | undefined {
    return this.#control.authorizePage(path, this.#caller(connectionOfRequest(request), request.headers));
  }

  /** When permissions may have changed. */
  authorizeStreams(): void {
    this.#control.authorizeStreams();
  }

  /** Undefined: there are none. */
  get tokens(): TokenTable | undefined {
    return this.#control.tokens;
  }

  /** What this node shows to other nodes. */
  readonly authorization = (): string | undefined => {
    const token = this.#peerToken?.current;
    return token === undefined ? undefined : bearer(token);
  };

  /** What was counted, for a scrape. */
  writeMetrics(text: PrometheusText): void {
    text.gauge(
      "access_tokens",
      "Access tokens that this node accepts.",
      this.#control.tokens?.entries.length ?? 0,
    );
    const failures = (this.#tokens?.failures ?? 0) + (this.#peerToken?.failures ?? 0);
    text.counter("access_reload_failures_total", "Reloads of token files that failed.", failures);
    const isFailing = this.#tokens?.isFailing === true || this.#peerToken?.isFailing === true;
    text.gauge(
      "access_reload_failing",
      "1 while a token file cannot be used as it stands, and what it held before stays in force.",
      isFailing ? 1 : 0,
    );
    for (const { reason, service, count } of this.#control.refusals) {
      text.counter("access_refused_total", "Calls that access control refused.", count, { reason, service });
    }
  }

  /** Looks at the files now. Resolves with whether any of them has changed. */
  async reload(): Promise<boolean> {
    const changed = await Promise.all([this.#tokens?.reload(), this.#peerToken?.reload()]);
    return changed.includes(true);
  }

  close(): void {
    this.#tokens?.close();
    this.#peerToken?.close();
  }

  #caller(
    connection: Connection,
    {
      authorization,
      host,
    }: { readonly authorization?: string | undefined; readonly host?: string | undefined },
  ): Caller {
    const { remoteAddress, isCertified, certificateNames } = connection;
    const names = this.#tls?.peerNames;
    const isPeer =
      isCertified && (names === undefined || certificateNames.some((name) => names.includes(name)));
    // A web page whose name was made to lead here comes from this machine too, and so does what a proxy on it passes on.
    const isLocal = isLoopback(remoteAddress) && (host === undefined || isLocalHostHeader(host));
    return { remoteAddress, isLocal, isCertified, isPeer, authorization };
  }
}

/** The file of tokens holds hashes; this one holds a secret: every reader of it can use it. */
async function warnIfReadable(path: string, logger: Logger): Promise<void> {
  const { mode } = await stat(path).catch(() => ({ mode: 0 }));
  if ((mode & READABLE_BY_ALL) === 0) return;
  logger.warn(
    { file: path },
    "every user of this machine can read the peer token: restrict the permissions of its file",
  );
}

/** Whether a Host header, with or without a port, names this machine from within. */
function isLocalHostHeader(host: string): boolean {
  const [, name = ""] = /^(\[[^\]]*\]|[^:]*)(:\d*)?$/.exec(host) ?? [];
  return isLoopbackHost(name.replace(/^\[(.*)\]$/, "$1").toLowerCase());
}

/** @throws AccessConfigInvalid when clients or peers could not be accepted, or could not be authenticated */
function requireAuthentication({
  access = {},
  tls,
  insecurePeers,
  addresses,
  hasPeers,
}: NodeAccessOptions): void {
  if (access.anonymous === true) return;
  const isMutual = tls?.caFile !== undefined;
  if (access.tokensFile !== undefined) {
    if (isMutual || access.peerTokenFile !== undefined || !hasPeers) return;
    throw new AccessConfigInvalid(
      "this node requires tokens but has none to authenticate to other nodes with: " +
        "configure a CA for mutual TLS (tls.caFile; --tls-ca), or a token with the role peer (access.peerTokenFile; --peer-token-file)",
    );
  }
  if (isMutual || insecurePeers === true) return;
  for (const [name, address] of Object.entries(addresses)) {
    if (address === undefined || isLoopbackHost(address.host)) continue;
    throw new AccessConfigInvalid(
      `${name} ${formatAddress(address)} can be reached from other machines, but callers are not authenticated: ` +
        "configure a CA for mutual TLS (tls.caFile; --tls-ca) or tokens (access.tokensFile; --tokens), or accept every caller (access.anonymous; --anonymous)",
    );
  }
}

function warnOfOpenAccess(
  { access = {}, tls, logger }: NodeAccessOptions,
  tokens: TokenTable | undefined,
  peerToken: string | undefined,
): void {
  if (tokens === undefined) {
    if (tls !== undefined && tls.caFile === undefined) {
      logger.warn(
        { certFile: tls.certFile },
        "TLS without a CA (caFile, --tls-ca) and without tokens: traffic is encrypted, but every client that can connect may act as a node of the cluster",
      );
    }
    return;
  }
  if (access.anonymous === true) {
    logger.warn(
      {},
      "callers without a token may do everything: restrict them once every client has its token",
    );
  }
  if (tls?.caFile !== undefined && tls.peerNames === undefined) {
    logger.warn(
      {},
      "tokens without peer names (peerNames, --tls-peer-names): every client with a certificate of the CA may act as a node of the cluster, without a token",
    );
  }
  if (peerToken !== undefined && tokens.find(peerToken)?.roles.includes("peer") !== true) {
    logger.warn(
      { file: access.peerTokenFile },
      "the peer token of this node is not among its own tokens with the role peer: nodes with the same file will refuse it",
    );
  }
}
