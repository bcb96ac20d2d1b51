// Compares `host:port` addresses.

/** Whether two addresses are equal apart from spelling, such as `Host:07001` and `host:7001`. */
export function isSameAddress(one: string | undefined, other: string | undefined): boolean {
  return (
    one === other ||
    (one !== undefined && other !== undefined && canonicalAddress(one) === canonicalAddress(other))
  );
}

/** Returns the address in lower case, without a trailing dot in the host or leading zeros in the port. Do not dial the result. */
export function canonicalAddress(address: string): string {
  return address.toLowerCase().replace(/\.?:0*(?=[0-9]+$)/, ":");
}

/** Returns each address once, in its first spelling. */
export function distinctAddresses(addresses: readonly string[]): string[] {
  return addresses.filter(
    (address, at) => addresses.findIndex((each) => isSameAddress(each, address)) === at,
  );
}

/** Whether the host is `0.0.0.0` or `::`, in any spelling. Whoever dials such an address reaches their own host. */
export function isWildcardAddress(address: string): boolean {
  return /^([0.]+|\[[0.:]+\]):\d+$/.test(address);
}
