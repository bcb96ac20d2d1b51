// Tells the services of this package from an application's. Only ours take shortcuts, such as a shared stream, because an
// application may rely on any feature of Connect.

import type { DescMethod } from "@bufbuild/protobuf";

export function isBuiltIn({ parent: { typeName } }: DescMethod): boolean {
  return typeName.startsWith("raftnode.v1.") || typeName.startsWith("etcdserverpb.");
}
