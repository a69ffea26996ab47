package main

import (
	"context"
	"errors"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	raftlog "raftlog.io/sdk/go"
)

// A handler waits until the test says how it ends.
type handler struct {
	outcome   chan string
	cancelled chan struct{}
}

var (
	// stops has a context.CancelFunc for each worker, and handlers a handler for each number.
	stops, handlers sync.Map
	lastHandler     atomic.Uint64
	deliveries      = make(chan object, 1024)
)

func (c call) consume(ctx context.Context) (object, error) {
	client, err := raftlog.New(os.Args[1], raftlog.WithTimeout(2*time.Second))
	if err != nil {
		return nil, err
	}
	defer client.Close()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	stops.Store(c.Worker, stop)
	settings := raftlog.ConsumerSettings{
		Start:        raftlog.StartFirst(),
		Prefixes:     c.Prefixes,
		LeaseTimeout: time.Duration(c.LeaseTimeoutMs) * time.Millisecond,
		BackoffMax:   time.Millisecond,
	}
	return object{}, client.Consume(ctx, c.Name, settings, c.handle, raftlog.WithConcurrency(c.Concurrency))
}

func (c call) handle(ctx context.Context, d raftlog.Delivery) error {
	h := handler{make(chan string, 1), make(chan struct{})}
	number := lastHandler.Add(1)
	handlers.Store(number, h)
	deliveries <- object{"handler": number, "worker": c.Worker, "key": d.ID(), "attempt": d.Attempt, "index": d.Index, "subject": d.Subject, "data": string(d.Data)}
	select {
	case <-ctx.Done():
		close(h.cancelled)
		return ctx.Err()
	case text := <-h.outcome:
		err := errors.New(text)
		switch outcome, _, _ := strings.Cut(text, " "); outcome {
		case "ack":
			return nil
		case "park":
			return raftlog.Park(err)
		case "delay":
			return raftlog.RetryAfter(24*time.Hour, err)
		case "panic":
			panic(text)
		}
		return err
	}
}

// control makes the calls about workers and handlers that run.
func (c call) control() object {
	switch h, _ := handlers.Load(c.Handler); c.Call {
	case "delivery":
		return <-deliveries
	case "finish":
		h.(handler).outcome <- c.Outcome
	case "cancelled":
		<-h.(handler).cancelled
	case "stop":
		stop, _ := stops.Load(c.Worker)
		stop.(context.CancelFunc)()
	}
	return object{}
}
