// Collects what a process reports to `doctor` about its access control and its certificates.

import type { SecurityReport } from "../services/monitoring/metrics-service.js";
import type { NodeAccess } from "./access.js";
import type { NodeCertificates } from "./node-certificates.js";

export function securityReport(
  access: NodeAccess,
  certificates: NodeCertificates | undefined,
): SecurityReport {
  return {
    openAccess: access.openAccessCause,
    tokenFileProblem: access.tokenFileProblem,
    certificateProblem: certificates?.problem,
  };
}
