// A node of dragonboat, with its default log on Pebble, which flushes every batch before it counts. The library reads
// dragonboat-soft-settings.json from the working directory, because its default queue refuses more than 2,048 proposals.

package main

import (
	"errors"
	"io"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/client"
	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/logger"
	"github.com/lni/dragonboat/v4/statemachine"
)

const shardID = 1

var dragonboatLoggers = []string{"config", "dragonboat", "logdb", "pebblekv", "raft", "raftpb", "registry", "rsm", "transport"}

var errNotCompleted = errors.New("the request was not completed")

type dragonboatNode struct {
	id      uint64
	host    *dragonboat.NodeHost
	session *client.Session
}

func startDragonboat(own settings, state *state) node {
	for _, name := range dragonboatLoggers {
		logger.GetLogger(name).SetLevel(logger.CRITICAL)
	}
	// The tick, the heartbeats and the election timeout are those of RaftNode.
	host := must(dragonboat.NewNodeHost(config.NodeHostConfig{
		NodeHostDir:    own.DataDir,
		RaftAddress:    own.ownAddress(),
		RTTMillisecond: 100,
	}))
	replica := config.Config{
		ReplicaID:          own.ID,
		ShardID:            shardID,
		HeartbeatRTT:       1,
		ElectionRTT:        10,
		CheckQuorum:        true,
		PreVote:            true,
		SnapshotEntries:    100_000,
		CompactionOverhead: 10_000,
	}
	members := map[uint64]string{}
	for _, member := range own.Members {
		members[member.ID] = member.Address
	}
	machine := func(uint64, uint64) statemachine.IConcurrentStateMachine { return dragonboatMachine{state} }
	check(host.StartConcurrentReplica(members, false, machine, replica))
	// The other libraries do not detect repeated commands either.
	return dragonboatNode{id: own.ID, host: host, session: host.GetNoOPSession(shardID)}
}

func (n dragonboatNode) leads() bool {
	leader, _, isKnown, err := n.host.GetLeaderID(shardID)
	return err == nil && isKnown && leader == n.id
}

func (n dragonboatNode) write(command []byte) error {
	return await(n.host.Propose(n.session, command, callTimeout))
}

func (n dragonboatNode) read() error {
	return await(n.host.ReadIndex(shardID, callTimeout))
}

// await does what SyncPropose and SyncRead do, without the cost of a context for each call.
func await(request *dragonboat.RequestState, err error) error {
	if err != nil {
		return err
	}
	defer request.Release()
	if result := <-request.AppliedC(); !result.Completed() {
		return errNotCompleted
	}
	return nil
}

// dragonboatMachine is a concurrent state machine. Unlike the plain kind, it gets batches, and applies them during a snapshot.
type dragonboatMachine struct{ state *state }

func (m dragonboatMachine) Update(entries []statemachine.Entry) ([]statemachine.Entry, error) {
	m.state.Lock()
	defer m.state.Unlock()
	for _, entry := range entries {
		m.state.contents.put(entry.Index, entry.Cmd)
	}
	return entries, nil
}

func (dragonboatMachine) Lookup(any) (any, error) {
	return nil, nil
}

func (m dragonboatMachine) PrepareSnapshot() (any, error) {
	return m.state.snapshot(), nil
}

func (dragonboatMachine) SaveSnapshot(
	prepared any, sink io.Writer, _ statemachine.ISnapshotFileCollection, _ <-chan struct{},
) error {
	return prepared.(contents).writeTo(sink)
}

func (m dragonboatMachine) RecoverFromSnapshot(body io.Reader, _ []statemachine.SnapshotFile, _ <-chan struct{}) error {
	return m.state.restore(body)
}

func (dragonboatMachine) Close() error {
	return nil
}
