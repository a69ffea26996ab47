//go:build !any_sdk

package main

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	// A fill takes at most this long.
	fillTimeMax = 2 * time.Hour
	// A command fails the run after this number of conflicts.
	attemptsMax = 1000
	// An enrolment has this many random bytes, as hex digits, between its start and its end.
	enrolmentRandomBytes = 16
	enrolmentStart       = `{"type":"enrolled","id":"`
	enrolmentEnd         = `","term":"2027-spring","source":"web-site"}`
	enrolmentBytes       = len(enrolmentStart) + 2*enrolmentRandomBytes + len(enrolmentEnd)
	typeTag              = "type:Enrolled"
)

var storedEvents = flag.Int("events", 1_000_000, "for a store with tags: the number of events of the fill, a multiple of 10")

func init() { runTagWorkload = runWithTags }

// A taggedEvent is an event of a tagStore. Only raftlog has subjects.
type taggedEvent struct {
	subject string
	tags    []string
	data    []byte
}

// A decider gets the events that a command has read, and returns the one to append.
type decider func([]taggedEvent) (taggedEvent, error)

// A tagStore is a client of one system. It is connected to the leader, and shared by all goroutines.
type tagStore interface {
	// fill appends the events with the numbers from 0 up to count, without conditions.
	fill(ctx context.Context, count int, event func(number int) taggedEvent) error
	// command reads the events with any of the tags, and appends if there is still no other. After a conflict it decides again.
	command(ctx context.Context, tags []string, decide decider) error
}

var tagStores = map[string]func(members []string) (tagStore, error){
	"raftlog-tags":  connectTaggedSDK,
	"postgres-tags": connectTaggedPostgres,
	"umadb":         connectUmaDB,
}

// An entityKind is a kind of subject or tag. After the fill, each entity of a kind has the same number of events.
type entityKind struct {
	prefix string
	events int
}

// A command over a student and a course reads as many events as one on a subject.
var (
	enrolments   = entityKind{"enrolments/", 10}
	students     = entityKind{"student:", 5}
	courses      = entityKind{"course:", 5}
	correlations = entityKind{"correlation:", 10}
)

func (k entityKind) count() int { return *storedEvents / k.events }

func (k entityKind) hash(number int) []byte {
	hash := sha256.Sum256(binary.AppendVarint([]byte(k.prefix), int64(number)))
	return hash[:8]
}

// name has an ID that looks random, and is the same in every process.
func (k entityKind) name(entity int) string { return k.prefix + hex.EncodeToString(k.hash(entity)) }

// of returns the entity of an event. Each pass through all entities begins at another one, so the events of a tag lie far apart, and have
// different subjects. Events after those of the fill have entities of their own.
func (k entityKind) of(event int) int {
	start := binary.LittleEndian.Uint32(k.hash(-1 - event/k.count()))
	return event / *storedEvents * k.count() + (event+int(start))%k.count()
}

func enrolmentData() []byte {
	var random [enrolmentRandomBytes]byte
	binary.LittleEndian.PutUint64(random[:], rand.Uint64())
	binary.LittleEndian.PutUint64(random[8:], rand.Uint64())
	data := append(make([]byte, 0, enrolmentBytes), enrolmentStart...)
	return append(hex.AppendEncode(data, random[:]), enrolmentEnd...)
}

func enrolment(number int) taggedEvent {
	name := func(k entityKind) string { return k.name(k.of(number)) }
	return taggedEvent{name(enrolments), []string{name(correlations), name(courses), name(students), typeTag}, enrolmentData()}
}

// untaggedEnrolment costs the load generator as much as enrolment.
func untaggedEnrolment(number int) taggedEvent {
	event := enrolment(number)
	event.tags = nil
	return event
}

// runWithTags does one step of `benchmark tags`.
func runWithTags(members []string) (result, error) {
	connect, isKnown := tagStores[*client]
	if !isKnown {
		return result{}, fmt.Errorf("there is no client %s for a workload: see --help", *client)
	}
	if *storedEvents%enrolments.events != 0 || enrolments.count() < 2**callers {
		return result{}, errors.New("give a multiple of 10 as --events, and at least 20 for each caller")
	}
	store, err := connect(members)
	if err != nil {
		return result{}, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), fillTimeMax)
	defer cancel()
	own, isOwn := store.(taggedSDKStore)
	switch {
	case *workload == "fill":
		if err := store.fill(ctx, *storedEvents, enrolment); err != nil {
			return result{}, fmt.Errorf("cannot fill the store: %w", err)
		}
		return result{}, expectConflict(ctx, store)
	case *workload == "fill-untagged":
		return result{}, store.fill(ctx, *storedEvents, untaggedEnrolment)
	case *workload == "tag-commands":
		return measureTagCommands(store)
	case *workload == "subject-commands" && isOwn:
		return measureSubjectCommands(own)
	case *workload == "tag-reads" && isOwn:
		return measureReads(correlations, own.readTag)
	case *workload == "subject-loads" && isOwn:
		return measureReads(enrolments, own.readSubject)
	case *workload == "tagged-appends" && isOwn:
		return measureAppends(own, enrolment)
	case *workload == "untagged-appends" && isOwn:
		return measureAppends(own, untaggedEnrolment)
	}
	return result{}, fmt.Errorf("%s has no workload %s: see --help", *client, *workload)
}

// fillInBatches passes the events to several concurrent calls of send.
func fillInBatches(ctx context.Context, count, batchEvents, calls int, event func(int) taggedEvent, send func(context.Context, []taggedEvent) error) error {
	running, ctx := errgroup.WithContext(ctx)
	running.SetLimit(calls)
	for first := 0; first < count && ctx.Err() == nil; first += batchEvents {
		running.Go(func() error {
			batch := make([]taggedEvent, min(batchEvents, count-first))
			for at := range batch {
				batch[at] = event(first + at)
			}
			return send(ctx, batch)
		})
	}
	return running.Wait()
}

// expectConflict checks that the store enforces conditions: a command has to decide again if another has come between.
func expectConflict(ctx context.Context, store tagStore) error {
	tags := []string{"guard:1", "guard:2"}
	event := taggedEvent{tags: tags[1:], data: enrolmentData()}
	var seen []int
	err := store.command(ctx, tags, func(events []taggedEvent) (taggedEvent, error) {
		if seen = append(seen, len(events)); len(seen) > 1 {
			return event, nil
		}
		return event, store.command(ctx, tags, func([]taggedEvent) (taggedEvent, error) { return event, nil })
	})
	if err == nil && !slices.Equal(seen, []int{0, 1}) {
		return fmt.Errorf("a command with one conflict decided on %v events instead of [0 1]", seen)
	}
	return err
}

// countEvents returns how many events have each of these subjects or tags. It fails at an event that has none of them.
func countEvents(events []taggedEvent, names ...string) ([]int, error) {
	counts := make([]int, len(names))
	for _, event := range events {
		isWanted := false
		for at, name := range names {
			if event.subject == name || slices.Contains(event.tags, name) {
				counts[at]++
				isWanted = true
			}
		}
		if !isWanted || len(event.data) != enrolmentBytes {
			return nil, fmt.Errorf("a read of %v returned %.100q with the subject %q and the tags %q", names, event.data, event.subject, event.tags)
		}
	}
	return counts, nil
}

// A ledger has the number of events of each entity after its last command in this run, or 0. Each caller has entities of its own, so
// commands have no real conflicts.
type ledger struct {
	kind   entityKind
	first  int
	events []int
}

// newLedger leaves the entities before the first alone.
func newLedger(kind entityKind, first int) ledger {
	return ledger{kind, first, make([]int, kind.count())}
}

func (l ledger) pick(caller int) int {
	owned := (len(l.events) - l.first) / *callers
	return l.first + caller*owned + rand.N(owned)
}

// record checks the number of events that a command has read before its append. Earlier runs may have added to those of the fill.
func (l ledger) record(entity, read int) error {
	if known := l.events[entity]; read < l.kind.events || (known != 0 && read != known) {
		return fmt.Errorf("a command read %d events of %s instead of %d", read, l.kind.name(entity), max(known, l.kind.events))
	}
	l.events[entity] = read + 1
	return nil
}

// measureCommandsOf runs commands over one entity of each ledger.
func measureCommandsOf(command func(context.Context, []string, decider) error, event func(names []string) taggedEvent, ledgers ...ledger) (result, error) {
	var attempts atomic.Uint64
	measured, err := measureTagged(func(ctx context.Context, caller int) error {
		entities, names := make([]int, len(ledgers)), make([]string, len(ledgers))
		for at, l := range ledgers {
			entities[at] = l.pick(caller)
			names[at] = l.kind.name(entities[at])
		}
		var counts []int
		err := command(ctx, names, func(events []taggedEvent) (_ taggedEvent, err error) {
			attempts.Add(1)
			counts, err = countEvents(events, names...)
			return event(names), err
		})
		for at := 0; err == nil && at < len(ledgers); at++ {
			err = ledgers[at].record(entities[at], counts[at])
		}
		return err
	})
	measured.AttemptsPerCommand = float64(attempts.Load()) / float64(max(measured.Written, 1))
	return measured, err
}

func measureTagCommands(store tagStore) (result, error) {
	return measureCommandsOf(store.command, func(tags []string) taggedEvent {
		return taggedEvent{enrolments.name(enrolments.of(laterEvent())), tags, enrolmentData()}
	}, newLedger(students, 0), newLedger(courses, 0))
}

func measureSubjectCommands(store taggedSDKStore) (result, error) {
	return measureCommandsOf(store.subjectCommand, func(subjects []string) taggedEvent {
		return taggedEvent{subject: subjects[0], data: enrolmentData()}
	}, newLedger(enrolments, enrolments.count()/2))
}

// measureReads reads the first half of the entities, to which no workload appends.
func measureReads(kind entityKind, read func(context.Context, string) ([]taggedEvent, error)) (result, error) {
	return measureTagged(func(ctx context.Context, _ int) error {
		name := kind.name(rand.N(kind.count() / 2))
		events, err := read(ctx, name)
		if err != nil {
			return err
		}
		if len(events) != kind.events {
			return fmt.Errorf("a read of %s returned %d events instead of %d", name, len(events), kind.events)
		}
		_, err = countEvents(events, name)
		return err
	})
}

func measureAppends(store taggedSDKStore, event func(int) taggedEvent) (result, error) {
	return measureTagged(func(ctx context.Context, _ int) error { return store.append(ctx, []taggedEvent{event(laterEvent())}) })
}

// laterEvent returns the number of an event whose entities no workload reads.
func laterEvent() int { return *storedEvents + rand.N(*storedEvents) }

func measureTagged(call func(ctx context.Context, caller int) error) (result, error) {
	return measure(func(ctx context.Context, caller int, _ []byte) error { return call(ctx, caller) }, 0, *callers, *warmUp, *duration)
}
