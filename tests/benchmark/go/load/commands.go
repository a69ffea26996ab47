package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	// The number of events that each subject has before the first command.
	filledEvents = 3
	// The size of a batch of a fill.
	batchBytes = 1000 * eventBytesMin
	// The long subject is loaded this often.
	longLoads = 5
)

// runTagWorkload is nil with the build tag any_sdk.
var runTagWorkload func(members []string) (result, error)

// runWorkload does one step of `benchmark commands`. The generators for other languages follow loads and commands.
func runWorkload(members []string) (result, error) {
	connect, isKnown := eventStores[*client]
	if !isKnown && runTagWorkload != nil {
		return runTagWorkload(members)
	} else if !isKnown {
		return result{}, fmt.Errorf("there is no client %s for a workload: see --help", *client)
	}
	if *subjects < *callers {
		return result{}, errors.New("each caller needs a subject of its own: raise --subjects")
	}
	store, err := connect(members)
	if err != nil {
		return result{}, err
	}
	names := make([]string, *subjects)
	for number := range names {
		names[number] = subjectName(number)
	}
	ctx, cancel := context.WithTimeout(context.Background(), *warmUp+*duration+10*patience)
	defer cancel()
	switch *workload {
	case "fill":
		return result{}, fillSubjects(ctx, store, names)
	case "warm-caches":
		return result{}, warmCaches(ctx, store, names)
	case "loads":
		return measureCalls(func(ctx context.Context, _ int, _ []byte) error {
			return expectEvents(ctx, store.load, names[rand.N(len(names))], filledEvents)
		})
	case "commands":
		return measureCommands(store, names)
	case "new-subjects":
		return measureNewSubjects(ctx, store, len(names))
	case "fill-long":
		return result{}, store.fill(ctx, eventBatches([]string{longSubject}, *operations))
	case "long-load":
		return measureLongLoad(ctx, store)
	}
	return result{}, fmt.Errorf("there is no workload %s: see --help", *workload)
}

func measureCalls(call writer) (result, error) {
	return measure(call, eventRandomBytes(), *callers, *warmUp, *duration)
}

// fillSubjects also checks that the store enforces conditions.
func fillSubjects(ctx context.Context, store eventStore, names []string) error {
	if err := store.fill(ctx, eventBatches(names, filledEvents)); err != nil {
		return fmt.Errorf("cannot fill the store: %w", err)
	}
	err := store.appendIf(ctx, newEvent(names[0], 1, make([]byte, eventRandomBytes())), 0)
	if !errors.Is(err, errSubjectChanged) {
		return fmt.Errorf("an append with a false condition was not rejected as such: %v", err)
	}
	return nil
}

// warmCaches loads each subject once, but takes no longer than a measurement.
func warmCaches(ctx context.Context, store eventStore, names []string) error {
	end := time.Now().Add(*warmUp + *duration)
	var running errgroup.Group
	for caller := range *callers {
		running.Go(func() (err error) {
			for number := caller; err == nil && number < len(names) && time.Now().Before(end); number += *callers {
				err = expectEvents(ctx, store.load, names[number], filledEvents)
			}
			return err
		})
	}
	return running.Wait()
}

// measureCommands gives each caller subjects of its own. So every condition has to hold, and a load has to return the caller's last append.
func measureCommands(store eventStore, names []string) (result, error) {
	versions := make([]int, len(names))
	owned := len(names) / *callers
	return measureCalls(func(ctx context.Context, caller int, random []byte) error {
		number := caller*owned + rand.N(owned)
		loaded, err := store.load(ctx, names[number])
		if err != nil {
			return err
		}
		if least := max(versions[number], filledEvents); loaded.version < least {
			return fmt.Errorf("a load of %s ended at event %d of %d", names[number], loaded.version, least)
		}
		versions[number] = loaded.version + 1
		return store.appendIf(ctx, newEvent(names[number], versions[number], random), loaded.position)
	})
}

func measureNewSubjects(ctx context.Context, store eventStore, existing int) (result, error) {
	var last atomic.Int64
	last.Store(int64(existing))
	measured, err := measureCalls(func(ctx context.Context, _ int, random []byte) error {
		return store.appendIf(ctx, newEvent(subjectName(int(last.Add(1))), 1, random), 0)
	})
	if err != nil {
		return result{}, err
	}
	return measured, expectEvents(ctx, store.load, subjectName(int(last.Load())), 1)
}

func measureLongLoad(ctx context.Context, store eventStore) (result, error) {
	load := store.load
	if stream, isStream := store.(jetStreamStore); isStream {
		load = stream.replay
	}
	var times []time.Duration
	for range longLoads {
		began := time.Now()
		if err := expectEvents(ctx, load, longSubject, *operations); err != nil {
			return result{}, err
		}
		times = append(times, time.Since(began))
	}
	slices.Sort(times)
	return result{P50Milliseconds: milliseconds(times[len(times)/2])}, nil
}

func expectEvents(ctx context.Context, load func(context.Context, string) (loadedSubject, error), subject string, count int) error {
	loaded, err := load(ctx, subject)
	if err == nil && loaded.version != count {
		return fmt.Errorf("a load of %s ended at event %d of %d", subject, loaded.version, count)
	}
	return err
}
