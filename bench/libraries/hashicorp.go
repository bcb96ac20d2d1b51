// A node of hashicorp/raft, on BoltDB or on raft-wal. Both stores flush every batch before it counts.

package main

import (
	"errors"
	"io"
	"path/filepath"
	"strconv"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	wal "github.com/hashicorp/raft-wal"
	"go.etcd.io/bbolt"
)

const (
	// The largest batch that the library accepts. Its default is 64.
	maxAppendEntries = 1024
	// The cache holds the entries of all callers, so that replication does not read them back from the store.
	cachedEntries     = 4096
	retainedSnapshots = 2
	pooledConnections = 3
	transportTimeout  = 10 * time.Second
)

type hashicorpStore interface {
	raft.LogStore
	raft.StableStore
}

func openBolt(dir string) hashicorpStore {
	// Otherwise, every commit also writes the list of free pages. BoltDB rebuilds that list at a start, so no data is at risk.
	options := &bbolt.Options{NoFreelistSync: true, FreelistType: bbolt.FreelistMapType}
	return must(raftboltdb.New(raftboltdb.Options{Path: filepath.Join(dir, "raft.db"), BoltOptions: options}))
}

func openWAL(dir string) hashicorpStore {
	return must(wal.Open(dir))
}

type hashicorpNode struct{ raft *raft.Raft }

func startHashicorp(own settings, state *state, store hashicorpStore) node {
	config := raft.DefaultConfig()
	config.LocalID = serverID(own.ID)
	config.LogLevel = "OFF"
	config.BatchApplyCh = true
	config.MaxAppendEntries = maxAppendEntries
	log := must(raft.NewLogCache(cachedEntries, store))
	snapshots := must(raft.NewFileSnapshotStore(own.DataDir, retainedSnapshots, io.Discard))
	transport := must(raft.NewTCPTransport(own.ownAddress(), nil, pooledConnections, transportTimeout, io.Discard))
	started := must(raft.NewRaft(config, hashicorpMachine{state}, log, store, snapshots, transport))
	var members raft.Configuration
	for _, member := range own.Members {
		server := raft.Server{ID: serverID(member.ID), Address: raft.ServerAddress(member.Address)}
		members.Servers = append(members.Servers, server)
	}
	// A node that restarts already knows its members.
	if err := started.BootstrapCluster(members).Error(); !errors.Is(err, raft.ErrCantBootstrap) {
		check(err)
	}
	return hashicorpNode{started}
}

func serverID(id uint64) raft.ServerID {
	return raft.ServerID(strconv.FormatUint(id, 10))
}

func (n hashicorpNode) leads() bool {
	return n.raft.State() == raft.Leader
}

// write passes no timeout, which would cost a timer and limit only the wait for a place in the queue.
func (n hashicorpNode) write(command []byte) error {
	return n.raft.Apply(command, 0).Error()
}

func (n hashicorpNode) read() error {
	return n.raft.VerifyLeader().Error()
}

// hashicorpMachine is a raft.BatchingFSM.
type hashicorpMachine struct{ state *state }

func (m hashicorpMachine) ApplyBatch(entries []*raft.Log) []any {
	m.state.Lock()
	defer m.state.Unlock()
	for _, entry := range entries {
		if entry.Type == raft.LogCommand {
			m.state.contents.put(entry.Index, entry.Data)
		}
	}
	return make([]any, len(entries))
}

func (m hashicorpMachine) Apply(entry *raft.Log) any {
	return m.ApplyBatch([]*raft.Log{entry})[0]
}

func (m hashicorpMachine) Snapshot() (raft.FSMSnapshot, error) {
	return hashicorpSnapshot{m.state.snapshot()}, nil
}

func (m hashicorpMachine) Restore(body io.ReadCloser) error {
	return m.state.restore(body)
}

type hashicorpSnapshot struct{ contents contents }

func (s hashicorpSnapshot) Persist(sink raft.SnapshotSink) error {
	if err := s.contents.writeTo(sink); err != nil {
		return err
	}
	return sink.Close()
}

func (hashicorpSnapshot) Release() {}
