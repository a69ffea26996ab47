package raftlog

import (
	"cmp"
	"context"
	"errors"
	"runtime"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"raftlog.io/sdk/go/raftlogv1"
)

const (
	pullWait = 20 * time.Second
	// A worker looks at the time at this interval while it has leases, or stops.
	workerTick = 100 * time.Millisecond
	// A busy worker asks who leads at this interval. A follower would go on forwarding for ever.
	leaderInterval = 5 * time.Second
	// At a stop, the last pull stays open this long after the last acknowledgement. Its answer may be on its way, even with the queues
	// that were just released, and those leases would have to expire.
	lastPullWait = 250 * time.Millisecond
	lastAcksWait = 5 * time.Second
	// Handlers that end within this time are worth waiting for, because a request takes longer.
	quickLease = 200 * time.Microsecond
	// A lease is extended this many times within its timeout, so that one lost extension does not end it.
	extensionsPerTimeout = 3
	// A handler is cancelled after this many tenths of the timeout without an extension. The rest is its time to stop.
	cancelAtTenths = 9
)

// A worker is one call of Consume. It has at most one pull and one request with acknowledgements in flight, and each takes all that is
// due. A lease takes a slot until its acknowledgement is in a request, so a worker that cannot acknowledge stops pulling.
type worker struct {
	client                       *Client
	name                         string
	handler                      Handler
	concurrency, leaseOperations int
	// handled has room for all slots.
	handled chan *lease

	// The other fields belong to the goroutine of run.

	// running has the lease of each subject whose handler runs. If that is lost, waiting may have the next, so that handlers of one
	// subject never overlap in a worker.
	running, waiting map[string]*lease
	ended            []*raftlogv1.Acknowledgement
	leaseTimeout     time.Duration
	// isExtensionDue is set by a tick, so that a busy worker does not look at all leases for each request.
	isExtensionDue bool
	// wasQuick says that the last lease took less than quickLease.
	wasQuick bool
	// These are nil unless the request is in flight.
	pulling       chan answer[*raftlogv1.PullResponse]
	acknowledging chan answer[*raftlogv1.AcknowledgeResponse]
	// extending has the leases that the request in flight extends, and extendingSince is when it was made.
	extending      []*lease
	extendingSince time.Time
}

type answer[T any] struct {
	response T
	err      error
}

func (w *worker) run(ctx context.Context) error {
	handlers, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	requests, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	w.handled = make(chan *lease, w.concurrency)
	w.running = map[string]*lease{}
	w.waiting = map[string]*lease{}
	ticker := time.NewTicker(workerTick)
	defer ticker.Stop()
	stopped := handlers.Done()
	closed := w.client.open.Done()
	var failure error
	// active is when the stop came, a handler ended, or an answer arrived, whichever was last.
	var active, nextLook time.Time
	for {
		if failure != nil {
			stop(failure)
		}
		w.acknowledge(requests)
		if free := w.concurrency - len(w.running) - len(w.waiting) - len(w.ended); free > 0 && w.pulling == nil && handlers.Err() == nil {
			if now := time.Now(); now.After(nextLook) {
				nextLook = now.Add(leaderInterval)
				w.client.lookForLeader()
			}
			w.pull(requests, free)
		}
		if stopped == nil && len(w.running) == 0 && w.mayEnd(time.Since(active)) {
			return failure
		}
		var ticks <-chan time.Time
		if stopped == nil || len(w.running) > 0 {
			ticks = ticker.C
		}
		select {
		case <-ticks:
			w.checkTimes()
			continue
		case <-stopped:
			stopped = nil
		case <-closed:
			closed = nil
			failure = cmp.Or[error](failure, (&attempts{action: "consume"}).error(ErrClosed))
		case pulled := <-w.pulling:
			w.pulling = nil
			failure = cmp.Or(failure, pulled.err)
			if pulled.err == nil {
				w.start(handlers, pulled.response)
				w.awaitQuickHandlers(len(pulled.response.GetLeases()))
			}
		case acknowledged := <-w.acknowledging:
			w.acknowledging = nil
			failure = cmp.Or(failure, acknowledged.err)
			w.extended(acknowledged.response.GetLost())
		case l := <-w.handled:
			if len(w.running) > 1 {
				// Handlers that are about to end share the next requests.
				runtime.Gosched()
			}
			for w.end(l); len(w.handled) > 0; {
				w.end(<-w.handled)
			}
		}
		active = time.Now()
	}
}

// mayEnd reports whether a worker without handlers has waited long enough for its last requests.
func (w *worker) mayEnd(waited time.Duration) bool {
	if w.acknowledging == nil {
		return w.pulling == nil || waited >= lastPullWait
	}
	if waited >= lastAcksWait {
		w.client.options.log().Warn("the last acknowledgements got no answer, so their operations may come again", "consumer", w.name)
	}
	return waited >= lastAcksWait
}

func (w *worker) pull(ctx context.Context, leases int) {
	request := &raftlogv1.PullRequest{
		Name:             w.name,
		Leases:           uint32(leases),
		MaxOperations:    uint32(w.leaseOperations),
		WaitMilliseconds: proto.Uint64(uint64(pullWait.Milliseconds())),
	}
	w.pulling = send(ctx, w, pullWait, "pull", raftlogv1.Consumers_Pull_FullMethodName, request, &raftlogv1.PullResponse{})
}

// start runs the handlers of new leases. After the stop, each only releases its lease.
func (w *worker) start(ctx context.Context, pulled *raftlogv1.PullResponse) {
	w.leaseTimeout = time.Duration(pulled.GetLeaseTimeoutMilliseconds()) * time.Millisecond
	now := time.Now()
	for _, leased := range pulled.GetLeases() {
		l := &lease{leased: leased, renewed: now}
		subject := leased.GetSubject()
		l.ctx, l.cancel = context.WithCancelCause(ctx)
		if earlier := w.running[subject]; earlier != nil {
			// A queue has one lease at a time.
			earlier.lose()
			cmp.Or(w.waiting[subject], earlier).lose()
			w.waiting[subject] = l
		} else {
			w.running[subject] = l
			go w.handle(l)
		}
	}
}

// awaitQuickHandlers lets the leases of one pull share the next requests. Otherwise the slots drift apart into groups with requests of
// their own. It yields instead of sleeping, because a timer may take a millisecond.
func (w *worker) awaitQuickHandlers(count int) {
	for began := time.Now(); w.wasQuick && len(w.handled) < count && time.Since(began) < quickLease; {
		runtime.Gosched()
	}
	for len(w.handled) > 0 {
		w.end(<-w.handled)
	}
}

func (w *worker) end(l *lease) {
	l.cancel(nil)
	w.wasQuick = l.took < quickLease
	w.ended = append(w.ended, &l.ack)
	subject := l.leased.GetSubject()
	delete(w.running, subject)
	if next := w.waiting[subject]; next != nil {
		delete(w.waiting, subject)
		w.running[subject] = next
		go w.handle(next)
	}
}

// held yields the leases that are not lost.
func (w *worker) held(yield func(*lease) bool) {
	for _, leases := range [...]map[string]*lease{w.running, w.waiting} {
		for _, l := range leases {
			if !l.isLost && !yield(l) {
				return
			}
		}
	}
}

// checkTimes cancels the handlers whose leases are about to expire, since another worker may get their operations then.
func (w *worker) checkTimes() {
	w.isExtensionDue = true
	for l := range w.held {
		if time.Since(l.renewed) >= w.leaseTimeout/10*cancelAtTenths {
			l.lose()
		}
	}
}

// acknowledge sends what is due, unless a request is in flight. The request has at most one entry for each slot.
func (w *worker) acknowledge(ctx context.Context) {
	if w.acknowledging != nil {
		return
	}
	request := &raftlogv1.AcknowledgeRequest{Name: w.name, Acks: w.ended}
	w.ended = nil
	w.extending = nil
	if w.isExtensionDue {
		w.isExtensionDue = false
		w.extendingSince = time.Now()
		for l := range w.held {
			if w.extendingSince.Sub(l.renewed) >= w.leaseTimeout/extensionsPerTimeout {
				w.extending = append(w.extending, l)
				request.Acks = append(request.Acks, &raftlogv1.Acknowledgement{
					Token: l.leased.GetToken(), Action: raftlogv1.LeaseAction_LEASE_ACTION_EXTEND, DoneThrough: l.doneThrough.Load(),
				})
			}
		}
	}
	if len(request.Acks) > 0 {
		w.acknowledging = send(ctx, w, 0, "acknowledge", raftlogv1.Consumers_Acknowledge_FullMethodName, request, &raftlogv1.AcknowledgeResponse{})
	}
}

func (w *worker) extended(lost []string) {
	slices.Sort(lost)
	for _, l := range w.extending {
		l.renewed = w.extendingSince
		if _, isLost := slices.BinarySearch(lost, l.leased.GetToken()); isLost {
			l.lose()
		}
	}
}

// send makes a call in the background.
func send[T proto.Message](ctx context.Context, w *worker, wait time.Duration, action, method string, request proto.Message, response T) chan answer[T] {
	answered := make(chan answer[T], 1)
	go func() {
		answered <- answer[T]{response, w.outlastOutages(ctx, wait, func(ctx context.Context) error {
			return w.client.callConsumers(ctx, action, method, request, response)
		})}
	}()
	return answered
}

// outlastOutages repeats a call until the cluster answers or refuses it. wait is the time that the cluster may hold the call.
func (w *worker) outlastOutages(ctx context.Context, wait time.Duration, call func(context.Context) error) error {
	for {
		limited, cancel := context.WithDeadline(ctx, time.Now().Add(wait).Add(w.client.options.timeout))
		err := call(limited)
		cancel()
		if err == nil || w.client.ended(ctx) != nil || w.isFinal(err) {
			return err
		}
		w.client.options.log().Warn("the worker tries again", "consumer", w.name, "error", err)
		select {
		case <-time.After(delayMax):
		case <-ctx.Done():
		}
	}
}

func (w *worker) isFinal(err error) bool {
	var failed *Error
	if !errors.As(err, &failed) || errors.Is(err, context.DeadlineExceeded) {
		return false
	}
	switch failed.Reason {
	case ReasonNoSuchConsumer, ReasonConsumerDiffers, ReasonForbidden, ReasonUnauthenticated, ReasonInvalidRequest,
		ReasonTooManyConsumers, ReasonFeatureUnavailable:
		return true
	case ReasonOutOfRange:
		// The start is gone. After the declaration, the operations may appear again, or the consumer may be reset.
		return w.handled == nil
	}
	// No address is that of a node. Before run, the address or the CA is wrong. Later it may be a proxy during an outage.
	return failed.Reason == "" && w.handled == nil
}
