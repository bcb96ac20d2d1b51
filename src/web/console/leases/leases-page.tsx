// The page for leases and locks: their holders, remaining time and waiters.

import { useState } from "preact/hooks";
import type { LeaseInfo, LeasesResponse } from "../../../gen/raftnode/kv_pb.js";
import { durationMs } from "../../../protocol/long-duration.js";
import { kv } from "../calls.js";
import { visibleName } from "../keys/key-names.js";
import { AsOf } from "../parts/as-of.js";
import { type ActionContext, Dialog } from "../parts/dialog.js";
import { count, duration } from "../parts/format.js";
import { type Polled, usePolled } from "../parts/use-polled.js";
import { linkTo } from "../router.js";
import { type Lock, locksOf } from "./locks.js";

const POLL_INTERVAL_MS = 2_000;
const PAGE = 1_000;
/** How many keys of each lease are searched for locks. A node returns no more than this. */
const KEYS_PER_LEASE = 100;
const SHOWN_KEYS = 3;

export function LeasesPage({ mayWrite }: { readonly mayWrite: boolean }) {
  const [version, setVersion] = useState(0);
  const [limit, setLimit] = useState(PAGE);
  const [revoked, setRevoked] = useState<LeaseInfo>();
  const polled = usePolled(
    (call) => kv.leases({ limit, keysPerLease: KEYS_PER_LEASE }, call),
    [version, limit],
    { pauseMs: POLL_INTERVAL_MS },
  );
  const revoke = async (lease: LeaseInfo, { signal }: ActionContext) => {
    await kv.revokeLease({ leaseId: lease.leaseId }, { signal });
    setVersion((before) => before + 1);
  };
  return (
    <>
      <Tables
        polled={polled}
        onRevoke={mayWrite ? setRevoked : undefined}
        onMore={() => setLimit(limit + PAGE)}
      />
      {/* Rendered outside the tables, so that the dialog stays open if they fail to load. */}
      {revoked !== undefined && (
        <Dialog
          title={`Revoke lease ${revoked.leaseId}?`}
          action="Revoke"
          isDangerous
          onConfirm={(context) => revoke(revoked, context)}
          onClose={() => setRevoked(undefined)}
        >
          <p>{describeRevocation(revoked.leaseId, polled)}</p>
        </Dialog>
      )}
    </>
  );
}

/** Follows the latest poll, because the lease may gain keys or end while the dialog is open. */
function describeRevocation(id: bigint, { response, problem }: Polled<LeasesResponse>): string {
  const current = problem === undefined ? response : undefined;
  const lease = current?.leases.find(({ leaseId }) => leaseId === id);
  if (lease === undefined && current?.more === false) return "This lease has already ended.";
  const locks =
    "Its locks pass to the next client in the queue, possibly before the program that held them notices.";
  return `${describeDeletedKeys(lease?.keys)} ${locks}`;
}

function describeDeletedKeys(keys: number | undefined): string {
  if (keys === undefined) return "All its keys are deleted immediately.";
  if (keys === 0) return "It has no keys.";
  return keys === 1 ? "Its key is deleted immediately." : `Its ${count(keys)} keys are deleted immediately.`;
}

interface TablesProps {
  readonly polled: Polled<LeasesResponse>;
  /** Undefined if the user may not revoke leases. */
  readonly onRevoke: ((lease: LeaseInfo) => void) | undefined;
  readonly onMore: () => void;
}

function Tables({ polled, onRevoke, onMore }: TablesProps) {
  const { response, problem } = polled;
  if (response === undefined)
    return <p class={problem ? "notice bad" : "loading"}>{problem ?? "Loading …"}</p>;
  const { leases, more } = response;
  const locks = locksOf(leases);
  return (
    <div class={problem === undefined ? "stack" : "stack stale"}>
      <AsOf polled={polled} />
      <section class="panel section">
        <h2>Locks and elections</h2>
        {locks.length === 0 ? <p class="muted">No client holds a lock.</p> : <LockTable locks={locks} />}
        {leases.some(({ keys }) => keys > KEYS_PER_LEASE) && (
          <p class="muted">
            Some leases have more than {KEYS_PER_LEASE} keys. Locks among the others are not shown, and a
            client that waits for one may seem to hold it.
          </p>
        )}
      </section>
      <section class="panel section">
        <h2>Leases</h2>
        {leases.length === 0 ? (
          <p class="muted">
            There are no leases. Keys that are attached to a lease are deleted when its holder stops renewing
            it.
          </p>
        ) : (
          <LeaseTable leases={leases} onRevoke={onRevoke} />
        )}
        {more && (
          <button type="button" class="quiet more" onClick={onMore}>
            Only the first {count(leases.length)} leases and their locks are shown: show more
          </button>
        )}
      </section>
    </div>
  );
}

function LockTable({ locks }: { readonly locks: readonly Lock[] }) {
  return (
    <table class="cards">
      <thead>
        <tr>
          <th>Name</th>
          <th>Held by</th>
          <th>Time left</th>
          <th>Waiting</th>
        </tr>
      </thead>
      <tbody>
        {locks.map(({ name, holder, waiting }) => (
          <tr key={name}>
            <th scope="row" class="mono">
              <bdi>{visibleName(name)}</bdi>
            </th>
            <td data-name="Held by">
              <a class="mono" href={linkTo("keys", holder.key)}>
                lease {`${holder.lease.leaseId}`}
              </a>
            </td>
            <td data-name="Time left">{timeLeft(holder.lease)}</td>
            <td data-name="Waiting">
              {waiting.length === 0 ? (
                <span class="muted">none</span>
              ) : (
                <details>
                  <summary>{count(waiting.length)}</summary>
                  <ol class="queue">
                    {waiting.map(({ key, lease }) => (
                      <li key={key}>
                        <a class="mono" href={linkTo("keys", key)}>
                          lease {`${lease.leaseId}`}
                        </a>
                      </li>
                    ))}
                  </ol>
                </details>
              )}
            </td>
          </tr>
        ))}
      </tbody>
    </table>
  );
}

function LeaseTable({
  leases,
  onRevoke,
}: Pick<TablesProps, "onRevoke"> & { readonly leases: readonly LeaseInfo[] }) {
  return (
    <table class="cards">
      <thead>
        <tr>
          <th>Lease</th>
          <th>Time left</th>
          <th>Keys</th>
          <th>
            <span class="visually-hidden">Actions</span>
          </th>
        </tr>
      </thead>
      <tbody>
        {leases.map((lease) => (
          <tr key={`${lease.leaseId}`}>
            <th scope="row" class="mono">
              {`${lease.leaseId}`}
            </th>
            <td data-name="Time left">
              {timeLeft(lease)}{" "}
              <span class="muted">of {duration(durationMs(lease.ttlMs, lease.longTtlMs))}</span>
            </td>
            <td data-name="Keys" class="wide">
              <span class="lease-keys">
                {lease.firstKeys.slice(0, SHOWN_KEYS).map(({ key }) => (
                  <a key={key} class="mono" href={linkTo("keys", key)}>
                    <bdi>{visibleName(key)}</bdi>
                  </a>
                ))}
                {lease.keys === 0 && <span class="muted">none</span>}
                {lease.keys > SHOWN_KEYS && (
                  <span class="muted">and {count(lease.keys - SHOWN_KEYS)} more</span>
                )}
              </span>
            </td>
            <td class="number wide">
              {onRevoke !== undefined && (
                <button type="button" class="quiet" onClick={() => onRevoke(lease)}>
                  Revoke
                </button>
              )}
            </td>
          </tr>
        ))}
      </tbody>
    </table>
  );
}

function timeLeft({ remainingMs, longRemainingMs }: LeaseInfo): string {
  return duration(durationMs(remainingMs, longRemainingMs));
}
