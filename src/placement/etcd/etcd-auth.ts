// etcd's Auth service: users and roles of the store, and their logins. Where the node has tokens of its own, the name of one is a
// user too, and the token itself both the password and what is shown from then on.

import type { DescMessage, DescMethodUnary, MessageShape } from "@bufbuild/protobuf";
import { Code, type HandlerContext, type ServiceImpl } from "@connectrpc/connect";
import { Auth, type AuthenticateRequest, type AuthenticateResponse } from "../../gen/etcd/rpc_pb.js";
import type { AuthCommand } from "../../gen/records_pb.js";
import { RaftNodeError } from "../../node/errors.js";
import type { CallOptions } from "../../node/requests/calls.js";
import { connectionKey } from "../../rpc/calls/connection.js";
import { FORWARDED_HEADER } from "../../services/leader/forwarding.js";
import { callUnary } from "../../services/unary.js";
import { AUTH_CHANGES, encodeAuthChange } from "../kv/commands/kv-command.js";
import { AUTH_PROBLEMS } from "../users/auth.js";
import { CallerLimit } from "../users/caller-limit.js";
import { LoginKey } from "../users/logins.js";
import { Passwords } from "../users/passwords.js";
import { etcdError, withEtcdErrors } from "./etcd-errors.js";
import { type EtcdParts, etcdHeader } from "./etcd-parts.js";

type Change = AuthCommand["change"];

/** Of one address. More than one, because most take no longer than their way to the leader. */
const MAX_LOGINS = 4;
const MAX_WAITING_LOGINS = 1_000;

export function etcdAuth(parts: EtcdParts): ServiceImpl<typeof Auth> {
  const { node, machine, calls, writer, tokens, reauthorize } = parts;
  const { auth } = machine;
  const passwords = new Passwords();
  /** The leader lets addresses take turns, and all that come by way of one node have one. So each node sends few on of each address. */
  const logins = new CallerLimit(MAX_LOGINS, MAX_WAITING_LOGINS, () =>
    etcdError("etcdserver: too many requests", Code.ResourceExhausted, "inboxFull"),
  );
  let loginKey = new LoginKey(Date.now());
  /** While a new one is on its way to the other nodes. */
  let keyChange: Promise<void> | undefined;

  const header = () => etcdHeader(parts, machine.revision);
  const propose = (change: Change, call: CallOptions) =>
    writer.propose(encodeAuthChange(change), { ...call, essential: true }, AUTH_CHANGES);

  const changes =
    <I extends DescMessage>(
      method: DescMethodUnary<I, DescMessage>,
      changeOf: (request: MessageShape<I>, caller: string) => Change | Promise<Change>,
    ) =>
    (request: MessageShape<I>, context: HandlerContext) =>
      withEtcdErrors(async () => {
        await calls.write(context, {
          here: async (call) => {
            const change = await changeOf(request, addressOf(context));
            // Passwords are hashed one after the other, so seconds may have passed: a user who was deleted by now changes nothing
            // more.
            await node.readIndex(call);
            reauthorize(context, request);
            const problem = auth.spaceProblem(change);
            if (problem !== undefined) throw new RaftNodeError("invalidArgument", problem);
            await propose(change, call);
          },
          there: async (transport, call) => void (await callUnary(transport, method, request, call)),
        });
        return { header: header() };
      });

  const reads = <T>(context: HandlerContext, answer: () => T) =>
    withEtcdErrors(() => calls.read(context, {}, () => ({ header: header(), ...answer() })));

  /** What stands in the log instead of the password. */
  const hashed = async (password: string, caller: string) => {
    if (password === "") throw new RaftNodeError("invalidArgument", "the password is empty: give one");
    return { password: "", hashedPassword: await passwords.hash(password, caller) };
  };

  const changeKey = async () => {
    // Never an old one again: what it had signed would be worth something once more.
    loginKey = new LoginKey(Date.now());
    // With a deadline of its own: more than one login may wait for it.
    await propose({ case: "addLoginKey", value: loginKey.record }, {});
  };

  /** One that every node knows. The store keeps few: if each login made one, they would soon end all earlier logins. */
  const currentKey = async (): Promise<LoginKey> => {
    if (!loginKey.serves(auth.state, Date.now())) {
      keyChange ??= changeKey().finally(() => {
        keyChange = undefined;
      });
      await keyChange;
    }
    return loginKey;
  };

  const login = async ({ name, password }: AuthenticateRequest, caller: string): Promise<string> => {
    if (!auth.state.enabled) throw tokens() === undefined ? notEnabled() : wrongPassword();
    // As it is now: what a change makes of it meanwhile is another user, whose password was not shown.
    const user = auth.user(name);
    const isRight = await passwords.isRight(password, user?.passwordHash, name, caller);
    if (!isRight || user === undefined) throw wrongPassword();
    return (await currentKey()).sign(user, Date.now());
  };

  return {
    authenticate: (request, context) =>
      withEtcdErrors(async () => {
        const { name, password } = request;
        const own = tokens();
        if (own?.find(password)?.name === name) return { header: header(), token: password };
        const caller = addressOf(context);
        const authenticate = () =>
          calls.write<Pick<AuthenticateResponse, "token">>(context, {
            here: async () => ({ token: await login(request, caller) }),
            there: (transport, call) => callUnary(transport, Auth.method.authenticate, request, call),
          });
        const isLimited = !context.requestHeader.has(FORWARDED_HEADER);
        const { token } = await (isLimited ? logins.run(caller, authenticate) : authenticate());
        // The client comes back with it at once: by then this node knows the user as the leader does.
        await calls.own(context, (call) => node.readIndex(call));
        return { header: header(), token };
      }),
    authStatus: (_, context) =>
      reads(context, () => ({
        enabled: auth.state.enabled || tokens() !== undefined,
        authRevision: auth.state.revision,
      })),
    authEnable: changes(Auth.method.authEnable, (value) => ({ case: "enable", value })),
    authDisable: changes(Auth.method.authDisable, (value) => ({ case: "disable", value })),

    userAdd: changes(Auth.method.userAdd, async (request, caller) => {
      const isWithout = request.options?.noPassword === true;
      const kept = isWithout ? { password: "", hashedPassword: "" } : await hashed(request.password, caller);
      return { case: "userAdd", value: { ...request, ...kept } };
    }),
    userChangePassword: changes(Auth.method.userChangePassword, async (request, caller) => ({
      case: "userChangePassword",
      value: { ...request, ...(await hashed(request.password, caller)) },
    })),
    userDelete: changes(Auth.method.userDelete, (value) => ({ case: "userDelete", value })),
    userGrantRole: changes(Auth.method.userGrantRole, (value) => ({ case: "userGrantRole", value })),
    userRevokeRole: changes(Auth.method.userRevokeRole, (value) => ({ case: "userRevokeRole", value })),
    userList: (_, context) => reads(context, () => ({ users: auth.state.users.map(({ name }) => name) })),
    userGet: ({ name }, context) =>
      reads(context, () => ({ roles: found(auth.user(name), "userNotFound").roles })),

    roleAdd: changes(Auth.method.roleAdd, (value) => ({ case: "roleAdd", value })),
    roleDelete: changes(Auth.method.roleDelete, (value) => ({ case: "roleDelete", value })),
    roleGrantPermission: changes(Auth.method.roleGrantPermission, (value) => ({
      case: "roleGrantPermission",
      value,
    })),
    roleRevokePermission: changes(Auth.method.roleRevokePermission, (value) => ({
      case: "roleRevokePermission",
      value,
    })),
    roleList: (_, context) => reads(context, () => ({ roles: auth.state.roles.map(({ name }) => name) })),
    roleGet: ({ role }, context) =>
      reads(context, () => ({
        perm: found(
          auth.state.roles.find(({ name }) => name === role),
          "roleNotFound",
        ).permissions,
      })),
  };
}

/** From where a call came: from a client, or from the node that it was sent to. */
function addressOf({ values }: HandlerContext): string {
  return values.get(connectionKey).remoteAddress;
}

function found<T>(item: T | undefined, problem: "userNotFound" | "roleNotFound"): T {
  if (item !== undefined) return item;
  throw new RaftNodeError("invalidArgument", AUTH_PROBLEMS[problem]);
}

function notEnabled() {
  return etcdError("etcdserver: authentication is not enabled", Code.FailedPrecondition);
}

function wrongPassword() {
  return etcdError("etcdserver: authentication failed, invalid user ID or password", Code.InvalidArgument);
}
