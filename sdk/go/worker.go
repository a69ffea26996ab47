package raftlog

import (
	"cmp"
	"context"
	"runtime"
	"time"

	"raftlog.io/sdk/go/raftlogv1"
)

const (
	// A worker looks at the time at this interval while it has leases, or stops.
	workerTick = 100 * time.Millisecond
	// A busy worker asks who leads at this interval. A follower would go on forwarding for ever.
	leaderInterval = 5 * time.Second
	// At a stop, the last acknowledgements get this time.
	lastAcksWait = 5 * time.Second
)

// A worker is one call of Consume. It has at most one pull and one request with acknowledgements in flight, and each takes all that is
// due. A lease takes a slot until its acknowledgement is in a request, so a worker that cannot acknowledge stops pulling.
type worker struct {
	client                       *Client
	name                         string
	handler                      Handler
	concurrency, leaseOperations int
	drain                        time.Duration
	delay                        time.Duration

	// pulls is nil until the consumer is declared.
	pulls *pulls
	// stopping ends at the stop or at a failure, and handlers when those are cancelled.
	stopping, handlers context.Context
	// These take leases to the goroutines of handlers, and back. Both have room for all slots.
	starting, handled                   chan *lease
	outages, failedHandlers, lostLeases logLimit

	// The other fields belong to the goroutine of run.

	slots
	pace pace
	// goroutines is the number of those that run handleAll.
	goroutines int
	// nextLook is when to ask who leads.
	nextLook time.Time
	// These are nil unless the request is in flight.
	pulling, closing chan answer[pulled]
	acknowledging    chan answer[*raftlogv1.AcknowledgeResponse]
	// reporting is the content of acknowledging.
	reporting report
}

type answer[T any] struct {
	response T
	err      error
}

func (w *worker) run(ctx context.Context) error {
	requests, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	stopping, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	handlersEndWith := stopping
	if w.drain > 0 {
		handlersEndWith = requests
	}
	handlers, cancelHandlers := context.WithCancelCause(handlersEndWith)
	defer cancelHandlers(nil)
	w.stopping = stopping
	w.handlers = handlers
	w.starting = make(chan *lease, w.concurrency)
	defer close(w.starting)
	w.handled = make(chan *lease, w.concurrency)
	w.slots = slots{running: map[string]*lease{}, waiting: map[string]*lease{}}
	ticker := time.NewTicker(workerTick)
	defer ticker.Stop()
	stopped := stopping.Done()
	closed := w.client.open.Done()
	var drained <-chan time.Time
	var failure error
	// active is when the stop came, a handler ended, or an answer arrived, whichever was last.
	var active time.Time
	for {
		if failure != nil {
			stop(failure)
			cancelHandlers(failure)
		}
		w.collect()
		w.sendRequests(requests)
		if stopped == nil && len(w.running) == 0 && w.mayEnd(time.Since(active)) {
			return failure
		}
		var ticks <-chan time.Time
		if stopped == nil || len(w.running)+len(w.waiting) > 0 {
			ticks = ticker.C
		}
		select {
		case <-ticks:
			w.checkTimes()
			continue
		case <-stopped:
			stopped = nil
			drained = time.After(w.drain)
			if w.pulls.close() && failure == nil {
				w.closing = inBackground(func() (pulled, error) { return w.closePulls(requests) })
			}
		case <-drained:
			if len(w.running) > 0 && handlers.Err() == nil {
				w.client.options.log().Warn("the stop cancels handlers, so their operations may come again: raise WithDrain to let them finish",
					"consumer", w.name)
			}
			cancelHandlers(context.Cause(stopping))
		case <-closed:
			closed = nil
			failure = cmp.Or[error](failure, (&attempts{action: "consume"}).error(ErrClosed))
		case pulled := <-w.pulling:
			w.pulling = nil
			failure = cmp.Or(failure, pulled.err)
			w.pulls.taken(pulled.response)
			w.pace.isLimited = pulled.response.response.GetLimited()
			w.pace.answered(len(pulled.response.response.GetLeases()))
			w.take(pulled.response)
			w.startReady()
			w.awaitQuickHandlers()
		case pulled := <-w.closing:
			w.closing = nil
			w.take(pulled.response)
		case acknowledged := <-w.acknowledging:
			w.acknowledging = nil
			failure = cmp.Or(failure, acknowledged.err)
			if acknowledged.err == nil {
				w.reported(w.reporting, acknowledged.response)
			}
			w.reporting = report{}
		case l := <-w.handled:
			if len(w.running) > 1 {
				// Handlers that are about to end share the next requests.
				runtime.Gosched()
			}
			w.end(l)
		}
		active = time.Now()
	}
}

// sendRequests begins the requests that are due, unless one of their kind is in flight.
func (w *worker) sendRequests(ctx context.Context) {
	window := w.concurrency + w.pace.ahead
	leases := w.pace.pullLeases(w.concurrency)
	canPullAll := w.pulling == nil && w.acknowledging == nil && len(w.running)+len(w.waiting)+leases <= window
	// Quick leases that wait for a slot will soon share these requests.
	if len(w.ready) > 0 && !w.isExtensionDue && !canPullAll {
		return
	}
	if w.acknowledging == nil {
		w.reporting = w.takeReport()
		if acks := w.reporting.acks(); len(acks) > 0 {
			w.acknowledging = inBackground(func() (*raftlogv1.AcknowledgeResponse, error) { return w.acknowledge(ctx, acks) })
		}
	}
	free := min(window-w.taken(), leases)
	if w.pulling != nil || free <= 0 || w.stopping.Err() != nil {
		return
	}
	if now := time.Now(); now.After(w.nextLook) {
		w.nextLook = now.Add(leaderInterval)
		w.client.lookForLeader()
	}
	operations := w.pace.operations
	w.pulling = inBackground(func() (pulled, error) { return w.pull(ctx, free, operations) })
}

// mayEnd reports whether a worker without handlers has waited long enough for its last requests.
func (w *worker) mayEnd(waited time.Duration) bool {
	if w.acknowledging == nil {
		return w.closing == nil
	}
	if waited >= lastAcksWait {
		w.client.options.log().Warn("the last acknowledgements got no answer, so their operations may come again", "consumer", w.name)
	}
	return waited >= lastAcksWait
}

// acknowledge repeats a request until the cluster answers or refuses it.
func (w *worker) acknowledge(ctx context.Context, acks []*raftlogv1.Acknowledgement) (*raftlogv1.AcknowledgeResponse, error) {
	request := &raftlogv1.AcknowledgeRequest{Name: w.name, Acks: acks}
	var response raftlogv1.AcknowledgeResponse
	err := w.outlastOutages(ctx, func() error {
		ctx, cancel := context.WithTimeout(ctx, w.client.options.timeout)
		defer cancel()
		return w.client.repeatConsumers(ctx, "acknowledge", func(l link) *failure {
			return forRunningWorker(w.client.invokeBriefly(ctx, l, raftlogv1.Consumers_Acknowledge_FullMethodName, request, &response))
		})
	})
	return &response, err
}

func inBackground[T any](call func() (T, error)) chan answer[T] {
	answered := make(chan answer[T], 1)
	go func() {
		response, err := call()
		answered <- answer[T]{response, err}
	}()
	return answered
}
