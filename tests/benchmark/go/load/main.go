// Load writes to a running cluster from many goroutines, each of which waits for its own answer, and prints the result as JSON.
// It also times workers of consumers, a pull consumer of JetStream, and commands. The benchmark starts the clusters and this.
//
// It is also built with the SDK of the last release, so it can use only the functions of that version. The build tag any_sdk leaves out
// the files that need more.
package main

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

type result struct {
	OperationsPerSecond float64 `json:"operations_per_second,omitempty"`
	P50Milliseconds     float64 `json:"p50_milliseconds,omitempty"`
	P99Milliseconds     float64 `json:"p99_milliseconds,omitempty"`
	// The number of acknowledged writes, including those of the warm-up.
	Written uint64 `json:"written,omitempty"`
	// Of a worker with a backlog: the time until its first operation, and the rate from then on.
	FirstMilliseconds             float64 `json:"first_milliseconds,omitempty"`
	OperationsPerSecondAfterFirst float64 `json:"operations_per_second_after_first,omitempty"`
	// The median time from a commit to a worker that waits.
	DelayMilliseconds *float64 `json:"delay_milliseconds,omitempty"`
	// Of a worker with slow handlers: the bytes that it has received for each byte of data that it has handled.
	DownloadedPerHandled float64 `json:"downloaded_per_handled,omitempty"`
	// Of commands that are repeated after a conflict.
	AttemptsPerCommand float64 `json:"attempts_per_command,omitempty"`
}

var (
	client          = flag.String("client", "raftlog", "raftlog-consumer, raftlog-delay, raftlog-downloads, nats-consumer, nats-store, a writer of clients.go, or a store of store.go or tags.go")
	addresses       = flag.String("addresses", "", "HOST:PORT of each member, separated by commas; for raftlog, of the leader")
	callers         = flag.Int("callers", 256, "number of goroutines")
	payload         = flag.Int("payload", 256, "bytes of an operation")
	warmUp          = flag.Duration("warm-up", time.Second, "time before the measurement")
	duration        = flag.Duration("duration", 2*time.Second, "time of the measurement")
	operations      = flag.Int("operations", 20_000, "number of operations that a consumer receives, or that the long subject has")
	subjects        = flag.Int("subjects", 1000, "number of subjects of those operations")
	concurrency     = flag.Int("concurrency", 16, "number of queues that raftlog-consumer handles at a time")
	leaseOperations = flag.Int("lease-operations", 64, "maximum number of operations in a lease of raftlog-consumer")
	prefix          = flag.String("prefix", "", "the filter of raftlog-consumer")
	workload        = flag.String("workload", "", "for a store: fill, warm-caches, loads, commands, new-subjects, fill-long, long-load, or one of tags.go")
	eventBytes      = flag.Int("event-bytes", eventBytesMin, "for a store: bytes of an event")
	connections     = flag.Int("connections", 32, "size of the pool of postgres")
	file            = flag.String("file", "", "the messages of nats-store: in each line a subject, a space and the data")
)

func main() {
	flag.Parse()
	log.SetFlags(0)
	if *addresses == "" || *callers < 1 || *payload < 1 || *duration <= 0 || *operations < 2 || *subjects < 1 {
		flag.Usage()
		os.Exit(2)
	}
	measured, err := run(strings.Split(*addresses, ","))
	if err == nil {
		err = json.NewEncoder(os.Stdout).Encode(measured)
	}
	if err != nil {
		log.Fatal(err)
	}
}

func run(members []string) (result, error) {
	if *workload != "" {
		return runWorkload(members)
	}
	operation := make([]byte, *payload)
	for at := range operation {
		operation[at] = byte('a' + rand.N(26))
	}
	switch *client {
	case "nats-store":
		return result{}, store(members, *file)
	case "nats-consumer":
		return consume(members, operation, *operations)
	case "raftlog-consumer":
		return drain(members[0], *operations)
	case "raftlog-downloads":
		return downloads(members[0])
	case "raftlog-delay":
		return delay(members[0], operation)
	}
	connect, isKnown := clients[*client]
	if !isKnown {
		return result{}, fmt.Errorf("there is no client %s: see --help", *client)
	}
	write, err := connect(members)
	if err != nil {
		return result{}, err
	}
	return measure(write, *payload, *callers, *warmUp, *duration)
}

// measure counts the answers that arrive after the warm-up. Any failed write fails it.
// Each operation has random bytes of its own, so no system can compress it.
func measure(write writer, payload, callers int, warmUp, duration time.Duration) (result, error) {
	begin := time.Now().Add(warmUp)
	end := begin.Add(duration)
	latencies, failures := make([][]time.Duration, callers), make([]error, callers)
	var written atomic.Uint64
	var running sync.WaitGroup
	for caller := range callers {
		running.Go(func() {
			ctx, cancel := context.WithDeadline(context.Background(), end.Add(15*time.Second))
			defer cancel()
			var seed [32]byte
			binary.LittleEndian.PutUint64(seed[:], rand.Uint64())
			random := rand.NewChaCha8(seed)
			operation := make([]byte, payload)
			for sent := time.Now(); sent.Before(end) && failures[caller] == nil; {
				_, _ = random.Read(operation) // It never fails.
				failures[caller] = write(ctx, caller, operation)
				written.Add(1)
				answered := time.Now()
				if answered.After(begin) && answered.Before(end) {
					latencies[caller] = append(latencies[caller], answered.Sub(sent))
				}
				sent = answered
			}
		})
	}
	running.Wait()
	if at := slices.IndexFunc(failures, func(err error) bool { return err != nil }); at >= 0 {
		return result{}, failures[at]
	}
	all := slices.Concat(latencies...)
	if len(all) == 0 {
		return result{}, errors.New("no call got a response: measure for a longer time")
	}
	slices.Sort(all)
	return result{
		OperationsPerSecond: float64(len(all)) / duration.Seconds(),
		P50Milliseconds:     milliseconds(all[len(all)/2]),
		P99Milliseconds:     milliseconds(all[len(all)*99/100]),
		Written:             written.Load(),
	}, nil
}

func milliseconds(d time.Duration) float64 { return d.Seconds() * 1e3 }
