// Diagnoses certificates and token files. A node keeps serving when they are wrong, so an operator would only notice later.

import type { MetricsResponse } from "../../gen/raftnode/metrics_pb.js";
import { EXPIRY_WARNING_MS } from "../../protocol/certificate-expiry.js";
import { remedy } from "../../raft/remedies/remedy.js";
import { type Finding, warning } from "./finding.js";

export function checkCredentials(responses: readonly { readonly metrics: MetricsResponse }[]): Finding[] {
  return responses.flatMap(({ metrics }) => {
    const checks = [
      ["certificate", describeExpiry(metrics), remedy("renewNodeCertificate")],
      ["certificate", metrics.certificateProblem, remedy("correctCertificate")],
      ["tokens", metrics.tokenFileProblem, remedy("correctTokenFile")],
    ] as const;
    return checks.flatMap(([check, says, fix]) =>
      says === undefined ? [] : warning(check, `node ${metrics.id}`, says, fix),
    );
  });
}

function describeExpiry({ usage, nowMs }: MetricsResponse): string | undefined {
  const endMs = usage?.certificatesEndMs ?? 0n;
  if (endMs === 0n || endMs - nowMs > EXPIRY_WARNING_MS) return undefined;
  const date = new Date(Number(endMs)).toISOString();
  return `its certificate, or one in its CA file, ${endMs > nowMs ? "expires" : "expired"} at ${date}`;
}
