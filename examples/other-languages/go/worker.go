package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	_ "google.golang.org/grpc/health" // without it, healthCheckConfig is ignored
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
	"google.golang.org/grpc/status"

	"worker/pb"
)

const serviceConfig = `{"loadBalancingConfig": [{"round_robin": {}}], "healthCheckConfig": {"serviceName": ""}}`
const reopenAfter = 5 * time.Second

type token string

func (t token) RequireTransportSecurity() bool { return true }
func (t token) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return map[string]string{"authorization": "Bearer " + string(t)}, nil
}

func connect() *grpc.ClientConn {
	var state resolver.State
	for address := range strings.SplitSeq(os.Getenv("ENDPOINTS"), ",") {
		state.Addresses = append(state.Addresses, resolver.Address{Addr: address})
	}
	nodes := manual.NewBuilderWithScheme("nodes")
	nodes.InitialState(state)
	pauses := backoff.DefaultConfig
	pauses.MaxDelay = time.Second
	return must(grpc.NewClient("nodes:///"+os.Getenv("SERVER_NAME"),
		grpc.WithResolvers(nodes),
		grpc.WithDefaultServiceConfig(serviceConfig),
		grpc.WithTransportCredentials(must(credentials.NewClientTLSFromFile("ca.crt", ""))),
		grpc.WithPerRPCCredentials(token(os.Getenv("TOKEN"))),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: pauses, MinConnectTimeout: 5 * time.Second}),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 2 * time.Second}),
		grpc.WithNoProxy()))
}

type client = pb.DatabaseServiceClient

type connection struct {
	mutex   sync.Mutex
	channel *grpc.ClientConn
	opened  time.Time
}

func (c *connection) client(callStarted time.Time) client {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	// gRPC waits up to two minutes to repeat a failed DNS lookup or health check, but a new channel tries at once.
	if min(time.Since(callStarted), time.Since(c.opened)) > reopenAfter {
		c.channel.Close() // the attempts of other goroutines fail, and are repeated
		c.channel, c.opened = connect(), time.Now()
	}
	return pb.NewDatabaseServiceClient(c.channel)
}

type method[In, Out any] = func(client, context.Context, In, ...grpc.CallOption) (Out, error)

func call[In, Out any](ctx context.Context, db *connection, send method[In, Out], request In) (Out, error) {
	started := time.Now()
	for {
		attempt, cancel := context.WithTimeout(ctx, 1500*time.Millisecond)
		response, err := send(db.client(started), attempt, request, grpc.WaitForReady(true))
		cancel()
		code := status.Code(err)
		isFinal := code == codes.InvalidArgument || code == codes.Unauthenticated || code == codes.PermissionDenied
		if err == nil || isFinal || ctx.Err() != nil {
			return response, err
		}
		log.Print("retrying after ", err)
		time.Sleep(100 * time.Millisecond)
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func accepted[T interface{ GetRejectionText() string }](response T, err error) (T, error) {
	if err == nil && response.GetRejectionText() != "" {
		err = fmt.Errorf("rejected: %s", response.GetRejectionText())
	}
	return response, err
}

func decode(text string, target any) {
	if err := json.Unmarshal([]byte(text), target); err != nil {
		log.Fatal(err)
	}
}

// The monotonic clock stops while the machine is suspended, and the wall clock, which Round(0) selects, can be set back.
func since(start time.Time) time.Duration {
	return max(time.Since(start), time.Since(start.Round(0)))
}

type assignment struct {
	shards []int
	sent   time.Time
	ttl    time.Duration
}

func keepRenewing(db *connection, lease *pb.DatabaseLease, latest *atomic.Pointer[assignment]) error {
	renewal := &pb.RenewDatabaseLeaseRequest{Name: "workers", Lease: lease, RejectionAsText: true}
	input := &pb.DatabaseQueryRequest_InputText{InputText: lease.GetKeyText()}
	query := &pb.DatabaseQueryRequest{Name: "shardsOf", Argument: input, AsText: true, RejectionAsText: true}
	for {
		sent := time.Now()
		renewed, err := accepted(call(context.Background(), db, client.RenewLease, renewal))
		if err != nil {
			return err
		}
		rows, err := accepted(call(context.Background(), db, client.Query, query))
		if err != nil {
			return err
		}
		next := assignment{sent: sent, ttl: time.Duration(renewed.TtlMs) * time.Millisecond}
		decode(rows.ResultText, &next.shards)
		latest.Store(&next)
		time.Sleep(next.ttl/3 - since(sent))
	}
}

type bigint struct {
	Value uint64 `json:"v,string"`
}

func main() {
	name := os.Getenv("WORKER")
	key := string(must(json.Marshal(name)))
	db := &connection{channel: connect(), opened: time.Now()}
	input := &pb.DatabaseCommandRequest_InputText{InputText: key}
	join := &pb.DatabaseCommandRequest{Name: "join", Argument: input, AsText: true, IdempotencyKey: new(rand.Text())}
	var epoch bigint
	decode(must(accepted(call(context.Background(), db, client.Command, join))).ResultText, &epoch)
	lease := &pb.DatabaseLease{Row: &pb.DatabaseLease_KeyText{KeyText: key}, Epoch: &epoch.Value}
	stop, _ := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	fmt.Println(name, "has joined with epoch", epoch.Value)

	var latest atomic.Pointer[assignment]
	latest.Store(&assignment{})
	failed := make(chan error, 1)
	go func() { failed <- keepRenewing(db, lease, &latest) }()
	for stop.Err() == nil {
		current := latest.Load()
		for _, shard := range current.shards {
			if since(current.sent) < current.ttl*9/10 {
				fmt.Println(name, "serves shard", shard) // your work
			} else {
				fmt.Println(name, "pauses shard", shard)
			}
		}
		select {
		case err := <-failed:
			log.Fatal(err)
		case <-time.After(500 * time.Millisecond):
		}
	}

	deadline, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	must(call(deadline, db, client.ReleaseLease, &pb.ReleaseDatabaseLeaseRequest{Name: "workers", Lease: lease}))
}
