// What embedders test with, as `raft-node/testing`: the contracts that a storage, a store of snapshots and a transport of
// their own have to keep, for any test runner, a network and a clock that a test controls, and a placement center in memory.

export { MemoryPlacementCenter } from "./placement/memory-center.js";
export type { MachineContext, MachineFactory } from "./testing/cluster/machine-driver.js";
export { type TestClusterOptions, testCluster } from "./testing/cluster/start.js";
export type { TestCluster } from "./testing/cluster/test-cluster.js";
export type { TestNode } from "./testing/cluster/test-node.js";
export type { ContractCase } from "./testing/contract-case.js";
export { type DurableLogUnderTest, durableLogContract } from "./testing/durable-log-contract.js";
export { ManualClock } from "./testing/manual-clock.js";
export { MemoryLog, type MemoryLogOptions } from "./testing/memory-log.js";
export { MemoryNetwork } from "./testing/memory-network.js";
export { MemorySnapshots } from "./testing/memory-snapshots.js";
export { type RawCluster, type RawClusterOptions, rawCluster } from "./testing/raw/raw-cluster.js";
export type { MessageFilter, RawTestNode } from "./testing/raw/raw-test-node.js";
export { RecordingInbox } from "./testing/recording-inbox.js";
export { type SnapshotStoreUnderTest, snapshotStoreContract } from "./testing/snapshot-store-contract.js";
export { type StorageUnderTest, storageContract } from "./testing/storage-contract.js";
export { type TransportEndpoint, transportContract } from "./testing/transport-contract.js";
