// The class of a failure decides whether a call is retried and whether the peer counts as lost.

import { Code, ConnectError } from "@connectrpc/connect";
import { expect, test } from "vitest";
import { ErrorDetailSchema } from "../../src/gen/raftnode/common_pb.js";
import { toPeerError } from "../../src/raft/transport/peers/peer-errors.js";
import {
  classifyFailure,
  classifyReset,
  codeOfFailure,
  DeadlineBeforeSending,
  describeError,
  EarlierFailure,
  type FailureClass,
  isTlsMismatch,
  TransportError,
} from "../../src/rpc/transport-errors.js";

const errorOf = (code: string, message = "") => Object.assign(new Error(message), { code });

test.each<[FailureClass, readonly string[]]>([
  ["refused", ["ECONNREFUSED", "ENOTFOUND", "EAI_AGAIN", "EHOSTUNREACH", "ENETUNREACH", "EADDRNOTAVAIL"]],
  ["reset", ["ECONNRESET", "EPIPE", "ERR_HTTP2_STREAM_ERROR", "anything else"]],
  ["frozen", ["ETIMEDOUT"]],
  ["killed", ["ERR_HTTP2_STREAM_CANCEL", "ERR_HTTP2_SESSION_ERROR", "ERR_STREAM_PREMATURE_CLOSE"]],
  ["closing", ["ERR_HTTP2_GOAWAY_SESSION", "ERR_HTTP2_INVALID_SESSION"]],
])("classifies socket errors as %s, also when they are wrapped", (failure, codes) => {
  for (const code of codes) {
    const error = errorOf(code);
    const wrapped = new ConnectError("no", Code.Internal, undefined, undefined, error);
    const isKnown = code !== "anything else";
    expect([code, classifyFailure(error)]).toEqual([code, failure]);
    expect([code, classifyFailure(wrapped)]).toEqual([code, isKnown ? failure : "rejected"]);
    // An explicit classification takes precedence.
    expect(classifyFailure(new Error("no", { cause: new TransportError("busy", "no", error) }))).toBe("busy");
  }
});

test("a route lost on an open connection is classified as reset, not refused", () => {
  const failures = {
    connect: "refused",
    getaddrinfo: "refused",
    read: "reset",
    write: "reset",
    writev: "reset",
  };
  for (const [syscall, failure] of Object.entries(failures)) {
    expect(classifyFailure(Object.assign(errorOf("EHOSTUNREACH"), { syscall })), syscall).toBe(failure);
  }
  expect(classifyFailure(Object.assign(errorOf("ETIMEDOUT"), { syscall: "read" }))).toBe("frozen");
});

test("classifies stream resets by their code", () => {
  expect(classifyFailure(errorOf("ERR_HTTP2_STREAM_ERROR", "closed with NGHTTP2_REFUSED_STREAM"))).toBe(
    "closing",
  );
  expect(classifyFailure(errorOf("ERR_HTTP2_STREAM_ERROR", "closed with NGHTTP2_CANCEL"))).toBe("killed");
  expect([0, 1, 2, 7, 8, 11].map(classifyReset)).toEqual([
    "killed",
    "reset",
    "reset",
    "closing",
    "killed",
    "reset",
  ]);
});

test("classifies a peer's error by its code and detail", () => {
  const meanings: Readonly<Partial<Record<keyof typeof Code, FailureClass>>> = {
    ResourceExhausted: "tooLarge",
    DeadlineExceeded: "deadline",
    Canceled: "killed",
    Unavailable: "closing",
    Aborted: "reset",
  };
  for (const code of Object.values(Code).filter((each) => typeof each === "number")) {
    const name = Code[code] as keyof typeof Code;
    expect([name, classifyFailure(new ConnectError("no", code))]).toEqual([
      name,
      meanings[name] ?? "rejected",
    ]);
  }
  const details = [{ desc: ErrorDetailSchema, value: { reason: "busy" } }];
  expect(classifyFailure(new ConnectError("no", Code.ResourceExhausted, undefined, details))).toBe("busy");
  const noSpace = [{ desc: ErrorDetailSchema, value: { reason: "noSpace" } }];
  expect(classifyFailure(new ConnectError("no", Code.ResourceExhausted, undefined, noSpace))).toBe(
    "tooLarge",
  );
  // The classification survives the trip from one node to another.
  expect(classifyFailure(toPeerError(new TransportError("busy", "no capacity")))).toBe("busy");
});

test("maps failures to Connect codes that indicate whether to retry", () => {
  const codes: Readonly<Partial<Record<FailureClass, Code>>> = {
    deadline: Code.DeadlineExceeded,
    tooLarge: Code.ResourceExhausted,
    rejected: Code.Internal,
  };
  const passing = ["refused", "closing", "killed", "reset", "frozen", "busy", "stopped"] as const;
  for (const failure of [...passing, "deadline", "tooLarge", "rejected"] as const)
    expect(codeOfFailure(new TransportError(failure, "no")), failure).toBe(
      codes[failure] ?? Code.Unavailable,
    );
  expect(codeOfFailure(new Error("no"))).toBe(Code.Unavailable);
});

test("detects TLS mismatches, except in a failure replayed during backoff", () => {
  const mismatch = new TransportError("refused", "no", errorOf("CERT_HAS_EXPIRED"));
  expect(isTlsMismatch(mismatch), "an expired certificate").toBe(true);
  expect(isTlsMismatch(errorOf("ERR_TLS_CERT_ALTNAME_INVALID")), "a name mismatch").toBe(true);
  expect(isTlsMismatch(new EarlierFailure(mismatch)), "an earlier failure").toBe(false);
  expect(isTlsMismatch(errorOf("ECONNREFUSED")), "a refused connection").toBe(false);
  expect(classifyFailure(new EarlierFailure(mismatch))).toBe("refused");
});

test.each([
  ["does not use TLS", ["ERR_SSL_WRONG_VERSION_NUMBER", "ERR_SSL_PACKET_LENGTH_TOO_LONG"]],
  [
    "requires a client certificate",
    [
      "ERR_SSL_TLSV13_ALERT_CERTIFICATE_REQUIRED",
      "ERR_SSL_SSLV3_ALERT_HANDSHAKE_FAILURE",
      "ERR_SSL_SSL/TLS_ALERT_HANDSHAKE_FAILURE",
    ],
  ],
  ["does not trust the CA", ["ERR_SSL_TLSV1_ALERT_UNKNOWN_CA"]],
  [
    "the presented certificate has expired",
    ["ERR_SSL_SSLV3_ALERT_CERTIFICATE_EXPIRED", "ERR_SSL_SSL/TLS_ALERT_CERTIFICATE_EXPIRED"],
  ],
  ["its certificate has expired", ["CERT_HAS_EXPIRED"]],
  [
    "untrusted CA",
    [
      "SELF_SIGNED_CERT_IN_CHAIN",
      "DEPTH_ZERO_SELF_SIGNED_CERT",
      "UNABLE_TO_VERIFY_LEAF_SIGNATURE",
      "UNABLE_TO_GET_ISSUER_CERT",
      "UNABLE_TO_GET_ISSUER_CERT_LOCALLY",
      "CERT_SIGNATURE_FAILURE",
    ],
  ],
])("explains a TLS error: %s", (text, codes) => {
  for (const code of codes) {
    const error = errorOf(code, "ssl/record/ssl3_record.c:354");
    expect(describeError(error), code).toContain(text);
    expect(isTlsMismatch(error), code).toBe(true);
  }
});

test("describes other errors and non-errors by their own text", () => {
  const thrown = [errorOf("EPIPE", "write EPIPE"), new Error("no"), "a plain string", undefined];
  expect(thrown.map(describeError)).toEqual(["write EPIPE", "no", "a plain string", "undefined"]);
});

test("describes the failure of each address of a name", () => {
  const errors = ["::1", "127.0.0.1"].map((host) => errorOf("ECONNREFUSED", `${host} refused`));
  expect(describeError(new AggregateError(errors))).toBe("::1 refused; 127.0.0.1 refused");
});

test("the outermost classification wins, even in a circular chain of causes", () => {
  const first = new TransportError("reset", "first");
  const last = new TransportError("frozen", "last", first);
  first.cause = last;
  expect(classifyFailure(last)).toBe("frozen");
  expect(classifyFailure(Object.assign(errorOf("ECONNREFUSED"), { cause: last }))).toBe("frozen");
  expect(classifyFailure(new Error("no", { cause: new ConnectError("no", Code.Unavailable) }))).toBe(
    "closing",
  );
  expect(classifyFailure("no error at all")).toBe("reset");
});

test("an unsent call fails with its deadline or the previous attempt's error", () => {
  expect(classifyFailure(new DeadlineBeforeSending(50))).toBe("deadline");
  const earlier = new TransportError("frozen", "it did not respond");
  expect(new EarlierFailure(earlier)).toMatchObject({
    failure: "frozen",
    message: earlier.message,
    cause: earlier,
  });
});
