// Uses etcd's Go client and its concurrency package as applications do: keys, a watch, a session, a mutex, an election and STM.
// Each scenario must survive the death of the leader with the same result as on etcd.
//
// The program prints "started", and then waits for a line on its standard input, which means that the leader was killed.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
)

const limit = 60 * time.Second

// A scenario starts its work, calls killed to wait for the failover, and then continues.
type scenario func(ctx context.Context, client *clientv3.Client, killed func()) error

var scenarios = map[string]scenario{
	"keys and watch": keysAndWatch,
	"session":        session,
	"mutex":          mutex,
	"election":       election,
	"stm":            stm,
}

func main() {
	endpoints := strings.Split(os.Args[1], ",")
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	var started, ended sync.WaitGroup
	dead := make(chan struct{})
	failures := make(chan error, len(scenarios))
	for name, run := range scenarios {
		started.Add(1)
		ended.Add(1)
		go func() {
			defer ended.Done()
			arrive := sync.OnceFunc(started.Done)
			defer arrive()
			client, err := clientv3.New(clientv3.Config{Endpoints: endpoints, Logger: zap.NewNop()})
			if err == nil {
				defer client.Close()
				err = run(ctx, client, func() {
					arrive()
					<-dead
					// The client retries reads until there is a new leader. It does not retry writes.
					client.Get(ctx, "anything")
				})
			}
			if err != nil {
				failures <- fmt.Errorf("%s: %w", name, err)
				return
			}
			fmt.Println(name, "passed")
		}()
	}
	started.Wait()
	fmt.Println("started")
	bufio.NewReader(os.Stdin).ReadString('\n')
	close(dead)
	ended.Wait()
	close(failures)
	for err := range failures {
		fmt.Println("FAILED:", err)
		defer os.Exit(1)
	}
}

// A watch that stays open sees every acknowledged write once, in order.
func keysAndWatch(ctx context.Context, client *clientv3.Client, killed func()) error {
	const writes = 200
	changes := client.Watch(clientv3.WithRequireLeader(ctx), "w/", clientv3.WithPrefix(), clientv3.WithPrevKV())
	go func() {
		for n := 1; n <= writes; n++ {
			if n == writes/2 {
				killed()
			}
			for ctx.Err() == nil {
				// The client does not retry a write whose outcome is unknown.
				if _, err := client.Put(ctx, "w/n", strconv.Itoa(n)); err == nil {
					break
				}
			}
		}
	}()
	last, revision := 0, int64(0)
	for response := range changes {
		if err := response.Err(); err != nil {
			return err
		}
		for _, event := range response.Events {
			n, _ := strconv.Atoi(string(event.Kv.Value))
			if event.Kv.ModRevision <= revision || n < last || n > last+1 {
				return fmt.Errorf("%d at revision %d came after %d at %d", n, event.Kv.ModRevision, last, revision)
			}
			last, revision = n, event.Kv.ModRevision
		}
		if last == writes {
			return nil
		}
	}
	return ctx.Err()
}

// A lease that the client keeps alive does not expire, and keeps its keys.
func session(ctx context.Context, client *clientv3.Client, killed func()) error {
	const seconds = 5
	own, err := concurrency.NewSession(client, concurrency.WithTTL(seconds))
	if err != nil {
		return err
	}
	if _, err := client.Put(ctx, "session", "here", clientv3.WithLease(own.Lease())); err != nil {
		return err
	}
	killed()
	select {
	case <-own.Done():
		return errors.New("the session was lost")
	case <-time.After(2 * seconds * time.Second):
	}
	if found, err := client.Get(ctx, "session"); err != nil || len(found.Kvs) != 1 {
		return fmt.Errorf("the key of an open session was deleted: %v", err)
	}
	if err := own.Close(); err != nil {
		return err
	}
	if found, err := client.Get(ctx, "session"); err != nil || len(found.Kvs) != 0 {
		return fmt.Errorf("the key of a closed session still exists: %v", err)
	}
	return nil
}

func twoSessions(client *clientv3.Client) (first, second *concurrency.Session, err error) {
	if first, err = concurrency.NewSession(client); err != nil {
		return nil, nil, err
	}
	second, err = concurrency.NewSession(client)
	return first, second, err
}

func mutex(ctx context.Context, client *clientv3.Client, killed func()) error {
	first, second, err := twoSessions(client)
	if err != nil {
		return err
	}
	held, wanted := concurrency.NewMutex(first, "mutex"), concurrency.NewMutex(second, "mutex")
	if err := held.Lock(ctx); err != nil {
		return err
	}
	if err := wanted.TryLock(ctx); !errors.Is(err, concurrency.ErrLocked) {
		return fmt.Errorf("TryLock on a locked mutex returned %v", err)
	}
	got := make(chan error)
	go func() { got <- wanted.Lock(ctx) }()
	killed()
	owner, err := client.Txn(ctx).If(held.IsOwner()).Commit()
	if err != nil || !owner.Succeeded {
		return fmt.Errorf("the owner lost the mutex: %v", err)
	}
	select {
	case err := <-got:
		return fmt.Errorf("two sessions hold the mutex: %v", err)
	default:
	}
	if err := held.Unlock(ctx); err != nil {
		return err
	}
	return <-got
}

func election(ctx context.Context, client *clientv3.Client, killed func()) error {
	first, second, err := twoSessions(client)
	if err != nil {
		return err
	}
	leader, follower := concurrency.NewElection(first, "election"), concurrency.NewElection(second, "election")
	if err := leader.Campaign(ctx, "first"); err != nil {
		return err
	}
	observed := follower.Observe(ctx)
	elected := make(chan error)
	go func() { elected <- follower.Campaign(ctx, "second") }()
	killed()
	if err := leader.Proclaim(ctx, "still first"); err != nil {
		return err
	}
	if now, err := follower.Leader(ctx); err != nil || string(now.Kvs[0].Value) != "still first" {
		return fmt.Errorf("the leader is not known: %v", err)
	}
	if err := leader.Resign(ctx); err != nil {
		return err
	}
	if err := <-elected; err != nil {
		return err
	}
	for seen := range observed {
		if string(seen.Kvs[0].Value) == "second" {
			return follower.Resign(ctx)
		}
	}
	return errors.New("the observer did not see the second leader")
}

// Transfers between accounts preserve their total.
func stm(ctx context.Context, client *clientv3.Client, killed func()) error {
	const accounts, each, workers, transfers = 5, 100, 4, 50
	name := func(at int) string { return fmt.Sprintf("account/%d", at%accounts) }
	for at := range accounts {
		if _, err := client.Put(ctx, name(at), strconv.Itoa(each)); err != nil {
			return err
		}
	}
	move := func(from, to string) func(concurrency.STM) error {
		return func(tx concurrency.STM) error {
			has, _ := strconv.Atoi(tx.Get(from))
			gets, _ := strconv.Atoi(tx.Get(to))
			tx.Put(from, strconv.Itoa(has-1))
			tx.Put(to, strconv.Itoa(gets+1))
			return nil
		}
	}
	var working sync.WaitGroup
	for worker := range workers {
		working.Add(1)
		go func() {
			defer working.Done()
			for n := range transfers {
				for ctx.Err() == nil {
					other := worker + n + 1 + n%(accounts-1)
					if _, err := concurrency.NewSTM(client, move(name(worker+n), name(other))); err == nil {
						break
					}
				}
			}
		}()
	}
	killed()
	working.Wait()
	all, err := client.Get(ctx, "account/", clientv3.WithPrefix())
	if err != nil {
		return err
	}
	sum := 0
	for _, kv := range all.Kvs {
		has, _ := strconv.Atoi(string(kv.Value))
		sum += has
	}
	if sum != accounts*each {
		return fmt.Errorf("the total changed from %d to %d", accounts*each, sum)
	}
	return nil
}
