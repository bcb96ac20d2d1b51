// Explains what replaces each setting of etcd. A node never reads these settings: it only recognises their names.

/** Each row has a piece of advice and the flags of etcd 3.4 to 3.7 that it applies to. */
const ADVICE: readonly (readonly [advice: string, flags: string])[] = [
  ["use --data with an empty or restored folder", "data-dir"],
  ["the log is in the folder of --data, and its subfolder log may be a mount point", "wal-dir"],
  ["use --config with a TOML file", "config-file"],
  ["use --listen HOST:PORT", "listen-peer-urls"],
  ["use --advertise HOST:PORT", "initial-advertise-peer-urls"],
  ["use --etcd HOST:PORT", "listen-client-urls"],
  ["use --advertise-etcd HOST:PORT", "advertise-client-urls"],
  ["use --http HOST:PORT", "listen-client-http-urls"],
  [
    "use --http HOST:PORT for /metrics, and --probes HOST:PORT for probes on plain HTTP",
    "listen-metrics-urls",
  ],
  ["use --members ID=HOST:PORT,... for a new cluster; a node that joins does not need it", "initial-cluster"],
  ["use --members ID=HOST:PORT,...", "discovery discovery-*"],
  [
    "use --members for a new cluster; after `etcdctl member add`, use --join --id 0xID with the id that it printed",
    "initial-cluster-state",
  ],
  ["use --cluster-id", "initial-cluster-token"],
  ["use the command `recover`", "force-new-cluster"],
  ["use --tick-ms: a leader sends a heartbeat every tick", "heartbeat-interval"],
  ["use --tick-ms: the election timeout is ten ticks", "election-timeout"],
  ["use --compact-after-entries", "snapshot-count"],
  ["use --compact-keep-entries", "snapshot-catchup-entries"],
  ["use --min-free-bytes to protect the disk, and --log-quota-bytes for the log", "quota-backend-bytes"],
  ["use --max-value-bytes", "max-request-bytes"],
  ["use --watch-progress-interval-ms", "watch-progress-notify-interval"],
  ["use --tls-cert", "cert-file client-cert-file"],
  ["use --tls-key", "key-file client-key-file"],
  ["use --tls-ca", "trusted-ca-file"],
  ["use --tls-ca, and --tls-cert-users if common names are users", "client-cert-auth"],
  ["use --tls-peer-cert", "peer-cert-file peer-client-cert-file"],
  ["use --tls-peer-key", "peer-key-file peer-client-key-file"],
  ["use --tls-peer-ca", "peer-trusted-ca-file peer-client-cert-auth"],
  ["use --tls-peer-names", "peer-cert-allowed-cn peer-cert-allowed-hostname"],
  [
    "create a certificate, and use --tls-cert and --tls-key",
    "auto-tls peer-auto-tls self-signed-cert-validity",
  ],
  ["use Node.js's --tls-cipher-list in NODE_OPTIONS", "cipher-suites"],
  ["use --etcd-metrics", "metrics"],
  ["use --log-level", "debug log-package-levels"],
  [
    "remove it: logs go to standard output, as JSON unless that is a terminal",
    "logger log-outputs log-format enable-log-rotation log-rotation-config-json",
  ],
  [
    "remove it: this is always on",
    "pre-vote strict-reconfig-check enable-grpc-gateway enable-lease-checkpoint",
  ],
  [
    "remove it: replicas compare their data after every start and regularly, unless --state-comparison is off",
    "initial-corrupt-check corrupt-check-time compact-hash-check-*",
  ],
  [
    "this restriction is not supported, so do not rely on it (see docs/operate/security.md)",
    "client-crl-file peer-crl-file client-cert-allowed-hostname host-whitelist tls-min-version tls-max-version",
  ],
  [
    "remove it: there is no such setting",
    `auth-token auth-token-ttl backend-* bcrypt-cost bootstrap-defrag-threshold-megabytes
     compaction-batch-limit compaction-sleep-interval cors distributed-tracing-* downgrade-check-time
     enable-distributed-tracing enable-pprof enable-v2 enable-v2v3 feature-gates grpc-keepalive-*
     initial-election-tick-advance max-concurrent-streams max-learners max-snapshots max-txn-ops max-wals memory-mlock
     peer-skip-client-san-verification proxy proxy-* raft-read-timeout raft-write-timeout socket-reuse-*
     unsafe-no-fsync v2-deprecation warning-*`,
  ],
];

const VARIABLE_PREFIX = "ETCD_";

/** Returns the advice for a flag of etcd, given without its dashes, or undefined if etcd has no such flag. */
export function etcdAdvice(flag: string): string | undefined {
  const name = flag.replace(/^experimental-/, "");
  const matches = (known: string): boolean =>
    known.endsWith("*") ? name.startsWith(known.slice(0, -1)) : name === known;
  return ADVICE.find(([, flags]) => flags.split(/\s+/).some(matches))?.[0];
}

/** Returns one line of advice for each flag of etcd among the arguments, unless it is one of `ownKeys` too. */
export function explainEtcdFlags(args: readonly string[], ownKeys: readonly string[]): string[] {
  return args.flatMap((arg) => {
    const [, flag] = /^--([^=]+)/.exec(arg) ?? [];
    const advice = flag === undefined || ownKeys.includes(flag) ? undefined : etcdAdvice(flag);
    return advice === undefined ? [] : [`--${flag} is a flag of etcd: ${advice}`];
  });
}

/** Returns one line of advice for each variable that would configure etcd. Variables of etcd's clients are left alone. */
export function explainEtcdVariables(environment: NodeJS.ProcessEnv, ownKeys: readonly string[]): string[] {
  return Object.entries(environment).flatMap(([variable, text = ""]) => {
    if (!variable.startsWith(VARIABLE_PREFIX) || text === "") return [];
    const flag = variable.slice(VARIABLE_PREFIX.length).toLowerCase().replaceAll("_", "-");
    const advice = ownKeys.includes(flag) ? `use --${flag}` : etcdAdvice(flag);
    return advice === undefined ? [] : [`${variable} is a variable of etcd and is ignored: ${advice}`];
  });
}
