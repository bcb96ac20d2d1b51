// Expiry warnings come in time for whichever certificate expires first. The tests generate the certificates and fake the date.

import { expect, test } from "vitest";
import { ExpiryWarnings, expiryOf } from "../../../src/server/security/expiry.js";
import { createAuthority } from "../../raft/transport/support/certificates.js";
import { RecordingLogger } from "../../raft/transport/support/doubles.js";

const DAY_MS = 86_400_000;
const authority = createAuthority("authority");
const certUntil = (year: number) => authority.issue("node", { until: `${year}0101` }).cert;
const endOf = (year: number) => Date.UTC(2000 + year, 0, 1);

test("uses the earliest expiry in a chain or CA bundle, ignoring text in between", () => {
  const chain = [certUntil(42), certUntil(40), certUntil(41)].join("# the next one\n");
  expect(expiryOf({ cert: certUntil(45) })).toEqual({ certificateMs: endOf(45) });
  expect(expiryOf({ cert: chain, ca: certUntil(43) + certUntil(39) })).toEqual({
    certificateMs: endOf(40),
    authorityMs: endOf(39),
  });
});

test("warns once a day about an expiring certificate, and at once after a reset", () => {
  const logger = new RecordingLogger();
  let dateMs = 0;
  const warnings = new ExpiryWarnings(logger, () => dateMs);
  const loggedAt = (days: number, ends: Parameters<ExpiryWarnings["check"]>[0]) => {
    dateMs = days * DAY_MS;
    warnings.check(ends);
    return logger.lines
      .splice(0)
      .map(({ level, message }) => `${level} ${message.replace(/(soon|expired).*/, "$1")}`);
  };
  const ends = { certificateMs: 100 * DAY_MS, authorityMs: 90 * DAY_MS };
  expect(loggedAt(75, ends)).toEqual([]);
  expect(loggedAt(76, ends)).toEqual(["warn a CA certificate expires soon"]);
  expect(loggedAt(76.9, ends)).toEqual([]);
  expect(loggedAt(90, ends)).toEqual([
    "warn the certificate of this node expires soon",
    "error a CA certificate has expired",
  ]);
  const renewed = { certificateMs: 100 * DAY_MS, authorityMs: 900 * DAY_MS };
  expect(loggedAt(90, renewed)).toEqual([]);
  warnings.reset();
  expect(loggedAt(90, renewed)).toEqual(["warn the certificate of this node expires soon"]);
  expect(loggedAt(91, { certificateMs: 100 * DAY_MS })).toEqual([
    "warn the certificate of this node expires soon",
  ]);
});
