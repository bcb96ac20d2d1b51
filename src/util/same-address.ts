// Compares `host:port` addresses.

/** Whether it is one place, however it is spelled: as in `Host:07001` and `host:7001`. */
export function isSameAddress(one: string | undefined, other: string | undefined): boolean {
  return (
    one === other ||
    (one !== undefined && other !== undefined && canonicalAddress(one) === canonicalAddress(other))
  );
}

/** The one spelling that stands for all. */
export function canonicalAddress(address: string): string {
  return address.toLowerCase().replace(/:0+(?=[0-9]+$)/, ":");
}
