// The closed-loop load of bench/node/load.ts, with a goroutine for each call in flight.

package main

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// The size of the values that the writes of one load replace in turn, as in bench/node/map-state.ts.
const stateBytes = 4_000_000

type loadSettings struct {
	InFlight int
	Bytes    int
	Reads    bool
}

type latencies struct {
	Ops      int     `json:"ops"`
	Failures int64   `json:"failures"`
	Seconds  float64 `json:"seconds"`
	P50Ms    float64 `json:"p50Ms"`
	P99Ms    float64 `json:"p99Ms"`
	MaxMs    float64 `json:"maxMs"`
}

type load struct {
	started time.Time
	// Each caller has its own slice, so that the callers share no lock.
	tookMs   [][]float64
	callers  sync.WaitGroup
	written  atomic.Uint32
	failures atomic.Int64
	ended    atomic.Bool
}

func startLoad(n node, s loadSettings) *load {
	l := &load{started: time.Now(), tookMs: make([][]float64, s.InFlight)}
	value := bytes.Repeat([]byte{1}, s.Bytes)
	call := n.read
	if !s.Reads {
		call = func() error { return n.write(l.nextCommand(value)) }
	}
	for caller := range s.InFlight {
		l.callers.Go(func() { l.tookMs[caller] = l.work(call) })
	}
	return l
}

func (l *load) nextCommand(value []byte) []byte {
	command := bytes.Clone(value)
	binary.BigEndian.PutUint32(command, l.written.Add(1)%uint32(stateBytes/len(value)))
	return command
}

func (l *load) work(call func() error) (tookMs []float64) {
	for !l.ended.Load() {
		started := time.Now()
		if call() != nil {
			l.failures.Add(1)
			time.Sleep(time.Millisecond)
		} else if !l.ended.Load() {
			tookMs = append(tookMs, time.Since(started).Seconds()*1000)
		}
	}
	return tookMs
}

func (l *load) end() latencies {
	seconds := time.Since(l.started).Seconds()
	l.ended.Store(true)
	l.callers.Wait()
	sorted := slices.Concat(l.tookMs...)
	slices.Sort(sorted)
	return latencies{
		Ops:      len(sorted),
		Failures: l.failures.Load(),
		Seconds:  seconds,
		P50Ms:    quantile(sorted, 0.5),
		P99Ms:    quantile(sorted, 0.99),
		MaxMs:    quantile(sorted, 1),
	}
}

// quantile returns the nearest-rank quantile. Without values it returns 0, because JSON has no NaN.
func quantile(sorted []float64, part float64) float64 {
	if len(sorted) == 0 {
		return 0
	}
	return sorted[int(math.Ceil(float64(len(sorted))*part))-1]
}
