// Load writes to a running cluster from many goroutines, each of which waits for its own answer, and prints the result as JSON.
// `benchmark go` starts the clusters and this.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"log"
	"math/rand/v2"
	"os"
	"runtime"
	"slices"
	"sync"
	"time"
)

type result struct {
	OperationsPerSecond float64 `json:"operations_per_second"`
	P50Milliseconds     float64 `json:"p50_milliseconds"`
	P99Milliseconds     float64 `json:"p99_milliseconds"`
	Threads             int     `json:"threads"`
}

func main() {
	system := flag.String("system", "raftlog", "raftlog, raftlog-results, etcd or nats")
	address := flag.String("address", "", "HOST:PORT of the leader")
	callers := flag.Int("callers", 256, "number of goroutines")
	payload := flag.Int("payload", 256, "bytes of an operation")
	warmUp := flag.Duration("warm-up", time.Second, "time before the measurement")
	duration := flag.Duration("duration", 2*time.Second, "time of the measurement")
	flag.Parse()
	log.SetFlags(0)
	connect, isKnown := systems[*system]
	if !isKnown || *address == "" || *callers < 1 || *payload < 1 || *duration <= 0 {
		flag.Usage()
		os.Exit(2)
	}
	write, err := connect(*address)
	if err != nil {
		log.Fatal(err)
	}
	operation := make([]byte, *payload)
	for at := range operation {
		operation[at] = byte('a' + rand.N(26))
	}
	measured, err := measure(write, operation, *callers, *warmUp, *duration)
	if err == nil {
		err = json.NewEncoder(os.Stdout).Encode(measured)
	}
	if err != nil {
		log.Fatal(err)
	}
}

// measure counts the answers that arrive after the warm-up. Any failed write fails it.
func measure(write writer, operation []byte, callers int, warmUp, duration time.Duration) (result, error) {
	begin := time.Now().Add(warmUp)
	end := begin.Add(duration)
	latencies, failures := make([][]time.Duration, callers), make([]error, callers)
	var running sync.WaitGroup
	for caller := range callers {
		running.Go(func() {
			ctx, cancel := context.WithDeadline(context.Background(), end.Add(15*time.Second))
			defer cancel()
			for sent := time.Now(); sent.Before(end) && failures[caller] == nil; {
				failures[caller] = write(ctx, caller, operation)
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
		return result{}, errors.New("no write was answered: measure for a longer time")
	}
	slices.Sort(all)
	return result{
		OperationsPerSecond: float64(len(all)) / duration.Seconds(),
		P50Milliseconds:     all[len(all)/2].Seconds() * 1e3,
		P99Milliseconds:     all[len(all)*99/100].Seconds() * 1e3,
		Threads:             runtime.GOMAXPROCS(0),
	}, nil
}
