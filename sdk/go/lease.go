package raftlog

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"strings"
	"sync/atomic"
	"time"

	"raftlog.io/sdk/go/internal/text"
	"raftlog.io/sdk/go/raftlogv1"
)

const (
	// A lease is extended this many times within its timeout, so that one lost extension does not end it.
	extensionsPerTimeout = 3
	// A handler is cancelled after this many tenths of the timeout without an extension. The rest is its time to stop.
	cancelAtTenths = 9
)

// A lease belongs to the loop of its worker, until its handler runs. That goroutine reads leased, timeout, ctx and renewed, and sets
// marked, doneThrough, ack and use.
type lease struct {
	leased  *raftlogv1.Lease
	timeout time.Duration
	// renewed is the earliest time at which the timeout can last have begun: when the pull or the extension was sent.
	renewed atomic.Pointer[time.Time]
	// isUnconfirmed says that the lease may have expired on its way. Its handler waits for an extension.
	isUnconfirmed bool
	// A lease that is lost is not extended.
	isLost bool
	// readySince is when it began to wait for nothing but a slot.
	readySince time.Time

	// These are nil until its handler runs.
	ctx    context.Context
	cancel context.CancelCauseFunc

	// marked is the number of operations up to the one whose handler has called MarkDone.
	marked      atomic.Int64
	doneThrough atomic.Uint64
	ack         raftlogv1.Acknowledgement
	use         leaseUse
}

// age includes a time for which the machine was suspended. Only the wall clock has that.
func (l *lease) age(now time.Time) time.Duration {
	renewed := l.renewed.Load()
	return max(now.Sub(*renewed), time.Duration(now.UnixNano()-renewed.UnixNano()))
}

func (l *lease) needsExtension(now time.Time) bool {
	return l.age(now) >= l.timeout/extensionsPerTimeout
}

// ageMax is the age at which another worker may soon get the operations.
func (l *lease) ageMax() time.Duration {
	return l.timeout / 10 * cancelAtTenths
}

// handleAll handles one lease after the other until the worker ends. A new goroutine for each would spend more time on growing its stack
// than a quick handler takes.
func (w *worker) handleAll() {
	hasEnded := false
	defer func() {
		// A handler has called runtime.Goexit.
		if !hasEnded {
			go w.handleAll()
		}
	}()
	for l := range w.starting {
		w.handle(l)
	}
	hasEnded = true
}

// handle calls the handler for one operation after the other, and then passes the lease with its acknowledgement to the loop.
func (w *worker) handle(l *lease) {
	began := time.Now()
	attempt := int(l.leased.GetAttempt())
	postponements := int(l.leased.GetPostponements())
	// This stays if the handler ends its goroutine.
	l.ack.Action = raftlogv1.LeaseAction_LEASE_ACTION_NACK
	defer func() {
		if value := recover(); value != nil {
			l.fail(fmt.Errorf("panic: %v", value))
			if log := w.logger(&w.failedHandlers); log != nil {
				log.Error("a handler has panicked", "consumer", w.name, "panic", value, "stack", string(debug.Stack()))
			}
		}
		l.ack.DoneThrough = l.doneThrough.Load()
		l.use.took = time.Since(began)
		w.handled <- l
	}()
	for place, logged := range l.leased.GetOperations() {
		now := time.Now()
		l.use.isCutShort = now.Sub(began) >= leaseUseMax
		// The process may have been suspended, and the loop may not have looked at the time since.
		if l.use.isCutShort || l.age(now) >= l.ageMax() || l.ctx.Err() != nil || w.stopping.Err() != nil {
			l.ack.Action = raftlogv1.LeaseAction_LEASE_ACTION_RELEASE
			return
		}
		ctx := w.client.traceContextOf(l.ctx, logged.GetHeaders())
		err := w.handler(ctx, Delivery{operationOf(logged), attempt, postponements, l, place})
		if err == nil {
			// A handler may obey its cancellation by returning nil.
			err = l.ctx.Err()
		}
		if err != nil {
			w.handleError(l, logged, err)
			if l.ack.Action == raftlogv1.LeaseAction_LEASE_ACTION_RELEASE && l.marked.Load() > int64(place) {
				l.doneThrough.Store(logged.GetIndex())
			}
			return
		}
		l.doneThrough.Store(logged.GetIndex())
		l.use.done++
		attempt = 1
		postponements = 0
	}
	l.ack.Action = raftlogv1.LeaseAction_LEASE_ACTION_ACK
}

func (w *worker) handleError(l *lease, logged *raftlogv1.LoggedOperation, err error) {
	// During the drain, a handler may give up because the context of Consume has ended.
	if stop := w.stopping.Err(); stop != nil && errors.Is(err, stop) {
		l.cancel(nil)
	}
	l.fail(err)
	if l.ack.Action == raftlogv1.LeaseAction_LEASE_ACTION_RELEASE || l.isPostponed() {
		return
	}
	if log := w.logger(&w.failedHandlers); log != nil {
		log.Warn("a handler has failed", "consumer", w.name, "subject", text.OneLine(logged.GetSubject()), "index", logged.GetIndex(),
			"error", text.OneLine(l.ack.Error))
	}
}

func (l *lease) isPostponed() bool {
	return l.ack.PostponeMilliseconds != nil
}

func (l *lease) fail(err error) {
	if marked, ok := errors.AsType[*handlerError](err); ok {
		l.ack.Action = marked.action
		l.ack.DelayMilliseconds = marked.delay
		l.ack.PostponeMilliseconds = marked.postponement
		if l.isPostponed() {
			return
		}
	} else if l.ctx.Err() != nil {
		l.ack.Action = raftlogv1.LeaseAction_LEASE_ACTION_RELEASE
		return
	}
	said := err.Error()
	l.ack.Error = strings.ToValidUTF8(said[:min(len(said), nackErrorBytesMax)], "?")
}
