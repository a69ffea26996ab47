package raftlog

// Concurrent appends share requests. An append is sent at once, by itself, while no other is in progress. Those that arrive meanwhile
// wait in a lane. A request takes all that wait, and a few requests are in progress at a time.

import (
	"context"
	"runtime"
	"slices"
	"time"

	"raftlog.io/sdk/go/raftlogv1"
)

const (
	// A request is full with this many submissions or bytes. A session has sequences for all requests in progress.
	requestSubmissionsMax = 256
	requestBytesMax       = 1 << 20
	// Longer submissions gain nothing from a shared request.
	sharedBytesMax = 64 << 10

	requestsMax = 4
	// Beyond this number of requests in progress, only full requests are sent: each costs every member an fsync.
	partialRequestsMax = 2
	// From this round trip on, as between regions, waiting for an earlier request costs far more than an fsync.
	longRoundTrip = 25 * time.Millisecond
	// A request without an answer stops counting after this time, or after longRoundTrip if it waits for results.
	stuckAfter = time.Second
	// A request lets other goroutines run at most this often, as long as they add submissions.
	gatheringTurnsMax = 16

	// A slow operation holds up the results of the others in its request for at most this time after the transfer. Its caller then waits alone.
	sharedWaitMax = time.Second
	// It is less for a caller with an earlier deadline, so that the caller learns its index. But it is never less than this.
	sharedWaitMin = 50 * time.Millisecond
	// A response has room for 3 MiB of results. From this size on, a missing result may have lacked room.
	crowdedResultBytes = 2 << 20
)

// A lane has the appends of one kind. It belongs to appends.mu.
type lane struct {
	// calls counts the appends in progress.
	calls int
	// first and last are the ends of the list of those that wait for a request; waiting and bytes are its size.
	first, last    *appendCall
	waiting, bytes int
	// requests counts the shared requests in progress. isGathering is set until the latest has taken its submissions.
	requests    int
	isGathering bool
	// waking counts the callers that have a reply and have not run yet. They are likely to append again at once.
	waking int
	// roundTrip is the time that the last answered request took.
	roundTrip time.Duration
}

// A place is the part of an appendCall that concerns lanes. It belongs to appends.mu.
type place struct {
	// isCounted is set while the call counts in lane.calls.
	isCounted bool
	// isWaiting is set while the call is in the list of its lane.
	isWaiting      bool
	previous, next *appendCall
	// request is set while the call waits for the reply of a shared request.
	request *sharedRequest
	// replies has room for one, which counts in lane.waking.
	replies chan reply
}

// A sharedRequest is canceled when no caller waits for it.
type sharedRequest struct {
	address string
	callers int
	cancel  context.CancelFunc
}

func (a *appends) lane(k kind) *lane {
	at := 0
	if k.hasKey {
		at += 1
	}
	if k.waits {
		at += 2
	}
	return &a.lanes[at]
}

func (l *lane) push(call *appendCall) {
	call.isWaiting = true
	call.previous = l.last
	call.next = nil
	if l.last == nil {
		l.first = call
	} else {
		l.last.next = call
	}
	l.last = call
	l.waiting++
	l.bytes += call.bytes
}

func (l *lane) remove(call *appendCall) {
	if call.previous == nil {
		l.first = call.next
	} else {
		call.previous.next = call.next
	}
	if call.next == nil {
		l.last = call.previous
	} else {
		call.next.previous = call.previous
	}
	call.isWaiting = false
	call.previous = nil
	call.next = nil
	l.waiting--
	l.bytes -= call.bytes
}

func (l *lane) isFull() bool {
	return l.waiting >= requestSubmissionsMax || l.bytes >= requestBytesMax
}

// needsRequest decides when to send.
func (l *lane) needsRequest() bool {
	switch {
	case l.isGathering || l.waiting == 0:
		return false
	case l.isFull():
		return l.requests < requestsMax
	case l.waking > 0:
		return false
	case l.roundTrip >= longRoundTrip:
		return l.requests < requestsMax
	default:
		return l.requests < partialRequestsMax
	}
}

// replyToAll ends the wait of all calls in the list, none of which was sent.
func (l *lane) replyToAll(r reply) {
	for call := l.first; call != nil; call = l.first {
		l.remove(call)
		l.waking++
		call.replies <- r
	}
}

// The values of the argument endsOnSuccess of attempt.
const (
	endOnSuccess  = true
	keepOnSuccess = false
)

// attempt makes the next attempt of a call. If endsOnSuccess is set, a success also does the work of end.
func (a *appends) attempt(ctx context.Context, call *appendCall, endsOnSuccess bool) (r reply) {
	l := a.lane(call.kind)
	a.mu.Lock()
	defer a.mu.Unlock()
	if !call.isCounted {
		call.isCounted = true
		l.calls++
	}
	isNew := !call.isTaken
	switch {
	case isNew && !call.hasKey && a.session == nil:
		return reply{needsSession: true}
	case isNew && (l.calls > 1 || l.requests > 0) && call.bytes <= sharedBytesMax:
		r = a.share(ctx, call, l)
	case isNew && !call.hasKey && a.session.room() == 0:
		// A submission without an answer holds up all later sequences.
		a.session = nil
		return reply{needsSession: true}
	default:
		if isNew {
			a.take(call)
		}
		request := newRequest(call.kind, call.session)
		a.mu.Unlock()
		func() {
			defer a.mu.Lock()
			r = a.alone(ctx, call, request)
		}()
	}
	if endsOnSuccess && r.isSuccess() {
		a.endSequence(call)
		l.calls--
	}
	a.dispatch(call.kind)
	return r
}

// end is the last step of a call.
func (a *appends) end(call *appendCall) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.endSequence(call)
	a.lane(call.kind).calls--
}

// take prepares the first attempt of a call. It needs a.mu, and room in the session.
func (a *appends) take(call *appendCall) {
	call.isTaken = true
	if !call.hasKey {
		call.session = a.session
		call.message.Sequence = a.session.begin()
	}
}

// newRequest needs appends.mu. s is nil for idempotency keys.
func newRequest(k kind, s *session) *raftlogv1.AppendRequest {
	request := &raftlogv1.AppendRequest{}
	if s != nil {
		request.ClientId = s.id
		request.AcknowledgedThrough = s.acknowledged
	}
	if k.waits {
		request.WaitFor = raftlogv1.WaitFor_WAIT_FOR_EXECUTED
	}
	return request
}

// share waits for a shared request, and for its reply. It needs a.mu, and releases it meanwhile.
func (a *appends) share(ctx context.Context, call *appendCall, l *lane) (r reply) {
	if call.replies == nil {
		call.replies = make(chan reply, 1)
	}
	l.push(call)
	a.dispatch(call.kind)
	a.mu.Unlock()
	var timeout <-chan time.Time
	if _, hasDeadline := ctx.Deadline(); !hasDeadline {
		timer := time.NewTimer(time.Until(call.deadline))
		defer timer.Stop()
		timeout = timer.C
	}
	select {
	case r = <-call.replies:
		a.mu.Lock()
		l.waking--
		return r
	case <-ctx.Done():
	case <-timeout:
	}
	a.mu.Lock()
	request := call.request
	switch {
	case call.isWaiting:
		l.remove(call)
		return reply{failure: &failure{class: unreached, address: a.client.nodes.current(), message: "earlier requests had no answer in time"}}
	case request != nil:
		call.request = nil
		if request.callers--; request.callers == 0 {
			request.cancel()
			if ctx.Err() != context.Canceled {
				a.client.nodes.failed(request.address)
			}
		}
		return reply{failure: &failure{class: lost, address: request.address, message: "no answer in time"}}
	default:
		l.waking--
		return <-call.replies
	}
}

// dispatch starts another shared request if that is needed and allowed. It needs a.mu.
func (a *appends) dispatch(k kind) {
	l := a.lane(k)
	// The replies of the requests in progress make room in the session.
	awaitsRoom := !k.hasKey && a.session != nil && l.requests > 0 && a.session.room() < min(l.waiting, requestSubmissionsMax)
	if l.needsRequest() && !awaitsRoom {
		l.isGathering = true
		l.requests++
		go a.request(k, l)
	}
}

// request sends the submissions that wait, and gives each caller its reply.
func (a *appends) request(k kind, l *lane) {
	c := a.client
	address := c.nodes.current()
	conn, f := c.connections.link(c.open, address, forCall)
	if f == nil {
		defer conn.release()
		a.gather(l)
	} else {
		c.nodes.failed(address)
	}
	ctx, cancel := context.WithCancel(c.open)
	defer cancel()
	shared := &sharedRequest{address: address, cancel: cancel}
	// stopCounting needs a.mu.
	isCounted := true
	stopCounting := func() {
		if isCounted {
			isCounted = false
			l.requests--
		}
		a.dispatch(k)
	}

	a.mu.Lock()
	l.isGathering = false
	if f != nil {
		l.replyToAll(reply{failure: f})
	}
	calls, request := a.takeWaiting(k, l, shared)
	if len(calls) == 0 {
		stopCounting()
		a.mu.Unlock()
		return
	}
	a.dispatch(k)
	a.mu.Unlock()

	sent := time.Now()
	limit := c.options.timeout
	countsFor := stuckAfter
	if k.waits {
		limit = sharedWaitMax
		countsFor = longRoundTrip
		for _, call := range calls {
			limit += transferTime(call.bytes)
		}
		for _, call := range calls {
			limit = min(limit, max(call.deadline.Sub(sent), sharedWaitMin))
		}
	}
	// Neither a lost response nor a slow operation may keep later submissions from being appended.
	defer time.AfterFunc(countsFor, func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		stopCounting()
	}).Stop()
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	outcomes, f := a.send(limited, conn, request)
	if f != nil && ctx.Err() == nil {
		c.nodes.failed(address)
	}
	replies := repliesOf(address, len(calls), outcomes, f)

	a.mu.Lock()
	defer a.mu.Unlock()
	if f == nil && !k.waits {
		l.roundTrip = time.Since(sent)
	}
	for at, call := range calls {
		if call.request == shared {
			if call.request = nil; replies[at].isSuccess() {
				a.endSequence(call)
			}
			l.waking++
			call.replies <- replies[at]
		}
	}
	stopCounting()
}

// gather lets other goroutines run for as long as they add submissions.
func (a *appends) gather(l *lane) {
	before := -1
	for range gatheringTurnsMax {
		a.mu.Lock()
		waiting := l.waiting
		isFull := l.isFull()
		a.mu.Unlock()
		if waiting == before || isFull {
			return
		}
		before = waiting
		runtime.Gosched()
	}
}

// takeWaiting takes the submissions for a request, as far as the session has sequences for them. It needs a.mu.
func (a *appends) takeWaiting(k kind, l *lane, shared *sharedRequest) ([]*appendCall, *raftlogv1.AppendRequest) {
	var s *session
	if !k.hasKey && l.waiting > 0 {
		if s = a.session; s.room() == 0 {
			// A submission without an answer holds up all later sequences.
			a.session = nil
			l.replyToAll(reply{needsSession: true})
		}
	}
	request := newRequest(k, s)
	count := min(l.waiting, requestSubmissionsMax)
	calls := make([]*appendCall, 0, count)
	request.Submissions = make([]*raftlogv1.AppendSubmission, 0, count)
	for bytes := 0; len(calls) < count && bytes < requestBytesMax && (k.hasKey || s.room() > 0); {
		call := l.first
		l.remove(call)
		a.take(call)
		call.request = shared
		bytes += call.bytes
		calls = append(calls, call)
		request.Submissions = append(request.Submissions, &call.message)
	}
	shared.callers = len(calls)
	return calls, request
}

// repliesOf returns a reply for each submission of a shared request, which has either outcomes or a failure.
func repliesOf(address string, count int, outcomes []*raftlogv1.SubmissionOutcome, f *failure) []reply {
	if f != nil {
		return slices.Repeat([]reply{{failure: f}}, count)
	}
	resultBytes := 0
	for _, outcome := range outcomes {
		for _, result := range outcome.GetResults() {
			resultBytes += len(result.GetResult())
		}
	}
	isMissing := func(result *raftlogv1.ExecutionResult) bool { return !result.GetResultAvailable() }
	replies := make([]reply, count)
	for at, outcome := range outcomes {
		r := replyOf(address, outcome)
		if r.failure == nil && resultBytes >= crowdedResultBytes && slices.ContainsFunc(outcome.GetResults(), isMissing) {
			// The repeat has a response of its own.
			r.failure = &failure{class: lost, address: address, message: "the response had no room for the results"}
		}
		replies[at] = r
	}
	return replies
}
