package main

import (
	"context"
	"errors"
	"iter"
)

var errSubjectChanged = errors.New("the subject has changed")

// An eventStore is a client of one system. It is connected to the leader, and shared by all goroutines.
type eventStore interface {
	// fill appends in order, and without conditions.
	fill(ctx context.Context, batches iter.Seq[[]subjectEvent]) error
	// load checks each event that it receives.
	load(ctx context.Context, subject string) (loadedSubject, error)
	// appendIf returns errSubjectChanged if the subject has an event after the position. A new subject has the position 0.
	appendIf(ctx context.Context, event subjectEvent, position uint64) error
}

var eventStores = map[string]func(members []string) (eventStore, error){
	"raftlog":      connectSDK,
	"raftlog-http": connectHTTP,
	"postgres":     connectPostgres,
	"nats":         connectJetStream,
}
