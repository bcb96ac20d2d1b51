// Asks the hook `expose.authorize` whether a remote call may run. The hook is the application's code: it can be slow, throw, or
// forget a case. None of that may let a caller in, outlast the call's deadline, or make a client misjudge its earlier attempts.

import { Code, ConnectError, type HandlerContext } from "@connectrpc/connect";
import type { GroupId } from "../../../raft/core/types.js";
import { DEFAULT_CALL_BUDGET } from "../../../raft/routing/request.js";
import { RaftNodeError } from "../../../raft/runtime/errors.js";
import { REASONS } from "../../../raft/runtime/outcomes.js";
import { credentialsOf } from "../../../rpc/calls/call-guard.js";
import { isLocalToken, type TokenTable } from "../../../server/services/access/access-tokens.js";
import { tokenOf } from "../../../server/services/access/authenticator.js";
import { lazyContextOf } from "../../../server/services/leader/lazy-call-context.js";
import type { LeaderCalls } from "../../../server/services/leader/leader-calls.js";
import { endsWithin } from "../../../util/delay.js";
import type { Logger } from "../../../util/logger.js";
import { abridged } from "../../../util/shown.js";
import { backgroundClock as clock } from "../../../util/system-clock.js";
import { tryAsync } from "../../../util/try-async.js";
import { isObject } from "../../protocol/values/object-kinds.js";
import { findDroppedField, type InputParser } from "./dropped-fields.js";
import { sentInput } from "./hook-fields.js";
import { OverridableFields } from "./overridable-fields.js";
import type { RemoteCall } from "./remote-call.js";
import { refusal } from "./remote-output.js";

/** What a caller wants to do. */
interface Action {
  readonly kind: RemoteCall["kind"] | "view" | "lease";
  readonly name: string;
  readonly input: unknown;
}

type CallOrigin = Omit<RemoteCall, keyof Action>;

type Call = Action & CallOrigin;

export type AuthorizeHook = (call: Call) => unknown;

/** The part of a group that the authorizer uses. */
export interface AuthorizingReplica {
  readonly groupId: GroupId;
  readonly calls: Pick<LeaderCalls, "own">;
  readonly logger: Logger;
  readonly tokens: () => Pick<TokenTable, "find"> | undefined;
}

export interface AllowedCall {
  readonly input: unknown;
  /** The time that the hook has left of the call's deadline. */
  readonly deadlineMs: number;
}

/** A hook may derive the names of fields from its caller's data. */
const MAX_NAME_LENGTH = 300;

export class Authorizer {
  readonly #overridableFields = new OverridableFields();
  /** The subjects whose slip was logged. */
  readonly #warned = new Set<string>();

  constructor(
    private readonly hook: AuthorizeHook,
    private readonly replica: AuthorizingReplica,
  ) {}

  /**
   * Authorizes a call with an input.
   * @param parser must keep the fields that the hook sets
   * @param decode decodes the input again, because the hook may change it in place. A denied call does not pay for that.
   * @throws ConnectError
   */
  async allow(
    action: Action,
    context: HandlerContext,
    parser?: InputParser,
    decode = (): { readonly value: unknown } => ({ value: action.input }),
  ): Promise<AllowedCall> {
    const subject = `${action.kind} ${action.name}`;
    const { verdicts, deadlineMs } = await this.#ask([action], context, async (given, call) => {
      const verdict = given === true ? { input: action.input } : given;
      // A further field, as in `{ allow: false, input }`, suggests that the hook means something else.
      if (!isObject(verdict) || !("input" in verdict) || Object.keys(verdict).length !== 1)
        throw denied(`this caller may not ${action.kind === "lease" ? "use" : "run"} the ${subject}`);
      if (parser !== undefined)
        await this.#requireEffect(call, sentInput(decode().value, action.input), verdict.input, parser);
      return verdict.input;
    });
    return { input: verdicts[0], deadlineMs };
  }

  /** Refuses the allowed input if a field of the hook would not restrict the caller. */
  async #requireEffect(call: Call, sent: unknown, allowed: unknown, parser: InputParser): Promise<void> {
    const subject = `${call.kind} ${call.name}`;
    const dropped = await findDroppedField(parser, sent, allowed);
    if (dropped !== undefined) {
      const remedy =
        "use the schema's name for the field, give it a type in the schema, or do not set it for this call";
      const why = `the schema of ${subject} ${dropped.verb} it: ${remedy}`;
      throw this.#slip(subject, dropped.path.join("."), why);
    }
    const askAgain = (input: unknown): unknown => this.hook({ ...call, input });
    const name = await this.#overridableFields.find(subject, { sent, given: call.input, allowed }, askAgain);
    if (name === undefined) return;
    const remedy = "put it after ...input, or make it a default in the schema";
    throw this.#slip(subject, name, `a caller of ${subject} can replace it: ${remedy}`);
  }

  #slip(subject: string, field: string, why: string): ConnectError {
    const problem = `expose.authorize has set the field ${abridged(field, MAX_NAME_LENGTH)}, but ${why}`;
    if (!this.#warned.has(subject)) this.replica.logger.warn({ call: subject, needsAction: true }, problem);
    this.#warned.add(subject);
    return denied(problem);
  }

  /** Returns those tables whose changes the caller may follow. @throws ConnectError if there are none */
  async allowedTables(tables: ReadonlySet<string>, context: HandlerContext): Promise<ReadonlySet<string>> {
    const actions = [...tables].map((name): Action => ({ kind: "changes", name, input: undefined }));
    // A hook that returns `{ input }` wants to restrict its caller, but a feed would show every row.
    const { verdicts } = await this.#ask(actions, context, (result) => result === true);
    const allowed = [...tables].filter((_, at) => verdicts[at]);
    if (allowed.length === 0) throw denied("this caller may not follow the changes of any table");
    return new Set(allowed);
  }

  /** @param interpret gets each result of the hook, and shares its deadline */
  #ask<Verdict>(
    actions: readonly Action[],
    context: HandlerContext,
    interpret: (result: unknown, call: Call) => Verdict | Promise<Verdict>,
  ): Promise<{ readonly verdicts: readonly Verdict[]; readonly deadlineMs: number }> {
    const { replica } = this;
    return replica.calls.own(context, async ({ deadlineMs: limitMs = 0 }) => {
      const startedMs = clock.nowMs();
      const headers = context.requestHeader;
      const origin: CallOrigin = { caller: this.#callerOf(headers), headers, group: replica.groupId };
      const asked = actions.map(async (action) => {
        const call = { ...origin, ...action };
        return interpret(await this.#verdictOf(call), call);
      });
      const settled = Promise.allSettled(asked);
      const hasDecided = await endsWithin(clock, limitMs, settled);
      const deadlineMs = startedMs + limitMs - clock.nowMs();
      if (hasDecided && deadlineMs > 0) return { verdicts: await Promise.all(asked), deadlineMs };
      // The hook still holds the request. If that did not count, callers with short deadlines could fill the node's memory.
      lazyContextOf(context)?.keepChargedUntil?.(
        endsWithin(clock, DEFAULT_CALL_BUDGET.maxDeadlineMs, settled),
      );
      const problem = `expose.authorize did not decide within ${Math.round(limitMs)} ms`;
      throw new RaftNodeError("deadlineExceeded", problem, { outcome: "notApplied" });
    });
  }

  #verdictOf(call: Call): Promise<unknown> {
    const { hook, replica } = this;
    return tryAsync(() => hook(call)).catch((error: unknown) => {
      if (error instanceof ConnectError) throw refusal(error);
      // The hook's own query has failed, as on a node that stops. That says nothing about the caller, who may try another node.
      if (error instanceof RaftNodeError && REASONS[error.code].retry !== "never")
        throw new RaftNodeError(error.code, `a call in expose.authorize failed: ${error.message}`, {
          cause: error,
          outcome: "notApplied",
        });
      replica.logger.error(
        { call: `${call.kind} ${call.name}`, error },
        "expose.authorize threw, so the call was refused",
      );
      throw denied("expose.authorize failed, and the log of a node has the reason");
    });
  }

  #callerOf(headers: Headers): CallOrigin["caller"] {
    const tokens = this.replica.tokens();
    const token = tokenIn(headers);
    if (tokens === undefined || token === undefined || isLocalToken(token)) return undefined;
    const entry = tokens.find(token);
    if (entry === undefined)
      throw refusal(new ConnectError("the token has been revoked", Code.Unauthenticated));
    return { name: entry.name, roles: [...entry.roles] };
  }
}

export function tokenIn(headers: Headers): string | undefined {
  return tokenOf({ authorization: credentialsOf(headers.get("authorization"), headers.get("token")) });
}

export function denied(problem: string): ConnectError {
  return refusal(new ConnectError(problem, Code.PermissionDenied));
}
