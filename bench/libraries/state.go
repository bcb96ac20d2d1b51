// The state of bench/node/map-state.ts: a map that keeps a copy of each command under its first four bytes.

package main

import (
	"bytes"
	"encoding/binary"
	"encoding/gob"
	"io"
	"maps"
	"sync"
)

type contents struct {
	Values  map[uint32][]byte
	Applied uint64
}

func (c *contents) put(index uint64, command []byte) {
	c.Values[binary.BigEndian.Uint32(command)] = bytes.Clone(command)
	c.Applied = index
}

func (c contents) writeTo(sink io.Writer) error {
	return gob.NewEncoder(sink).Encode(c)
}

type state struct {
	// It is locked once for a batch of commands.
	sync.Mutex
	contents contents
}

func newState() *state {
	return &state{contents: contents{Values: map[uint32][]byte{}}}
}

func (s *state) appliedIndex() uint64 {
	s.Lock()
	defer s.Unlock()
	return s.contents.Applied
}

// snapshot shares the values, which never change, so that a library can write them while it applies further commands.
func (s *state) snapshot() contents {
	s.Lock()
	defer s.Unlock()
	return contents{Values: maps.Clone(s.contents.Values), Applied: s.contents.Applied}
}

func (s *state) restore(body io.Reader) error {
	s.Lock()
	defer s.Unlock()
	clear(s.contents.Values)
	return gob.NewDecoder(body).Decode(&s.contents)
}
