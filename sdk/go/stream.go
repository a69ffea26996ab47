package raftlog

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
	"strings"
	"time"

	"raftlog.io/sdk/go/raftlogv1"
)

const (
	// watchSilenceMin is the least time without a message after which a watch moves on. An idle watch gets one every 5 seconds.
	watchSilenceMin = 12 * time.Second
	// watchTransferMax limits the wait for a message of a watch while bytes keep arriving. They may be those of other streams.
	watchTransferMax = 2 * time.Minute
	// A watch that breaks after this time, without a reason, may only have been idle for too long for a proxy.
	watchIdleMin = time.Second
	// A member may be silent for this part of the timeout, so that the rest is left for another member.
	silenceDivisor = 2
)

// A reader runs the streams of one read or watch.
type reader struct {
	client  *Client
	isWatch bool
	// isNewLoad is set until a load has made its first attempt on a connection.
	isNewLoad bool
	cursor
	yield func(Batch, error) bool

	// These describe the time since the last progress.
	tries        attempts
	failingSince time.Time
	// dropped is the refusal of the member with the longest history.
	dropped *failure
	// candidates are the addresses that may still have what another member has dropped.
	candidates []string
}

func (c *Client) batches(ctx context.Context, selection Selection, isWatch bool) iter.Seq2[Batch, error] {
	selection.Subjects = slices.Clone(selection.Subjects)
	selection.Prefixes = slices.Clone(selection.Prefixes)
	selection.Tags = slices.Clone(selection.Tags)
	for at, alternative := range selection.Tags {
		selection.Tags[at] = slices.Clone(alternative)
	}
	return func(yield func(Batch, error) bool) {
		r := reader{client: c, isWatch: isWatch, cursor: newCursor(selection), yield: yield}
		r.isNewLoad = !isWatch && selection.isLoad() && !c.usesContextValues(ctx)
		r.progressed()
		if problem := selection.check(isWatch); problem != nil {
			yield(Batch{}, invalid(r.tries.action, ReasonInvalidRequest, problem))
		} else if err := r.run(ctx, r.stream); err != nil {
			yield(Batch{}, err)
		}
	}
}

func (r *reader) progressed() {
	r.tries = attempts{action: "read", addresses: len(r.client.readers.addresses)}
	if r.isWatch {
		r.tries.action = "watch"
	}
	r.failingSince = time.Time{}
	r.dropped = nil
	r.candidates = r.client.readers.addresses
}

// run makes attempts at one member after another, until one returns nil or no member can help.
func (r *reader) run(ctx context.Context, attempt func(ctx context.Context, address string) *failure) *Error {
	c := r.client
	if ended := c.ended(ctx); ended != nil {
		return r.tries.error(ended)
	}
	// The turn is its own, so that the failures of concurrent reads do not make it skip a member.
	addresses := c.readers.addresses
	for turn := r.firstTurn(); ; turn = (turn + 1) % len(addresses) {
		address := addresses[turn]
		f := attempt(ctx, address)
		if f == nil {
			return nil
		}
		if ctx.Err() != context.Canceled {
			c.loadTarget.markBusy(address, time.Now())
		}
		if ended := c.ended(ctx); ended != nil {
			return r.explainTimeout(r.tries.error(ended))
		}
		c.readers.failed(address)
		if r.failingSince.IsZero() {
			r.failingSince = time.Now()
		}
		limited, cancel := context.WithDeadline(ctx, r.failingSince.Add(c.options.timeout))
		err := r.tries.retry(limited, c, r.judge(f))
		cancel()
		if err != nil {
			return r.explainTimeout(err)
		}
	}
}

// firstTurn returns the position of the address for the first attempt.
func (r *reader) firstTurn() int {
	readers := &r.client.readers
	if r.isNewLoad {
		if leader := slices.Index(readers.addresses, r.client.loadTarget.current()); leader >= 0 {
			return leader
		}
	}
	return slices.Index(readers.addresses, readers.current())
}

// explainTimeout reports dropped operations instead of a timeout, if the wait was for members that may still have them.
func (r *reader) explainTimeout(err *Error) *Error {
	if r.dropped == nil || !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	r.tries.last = r.dropped
	dropped := r.tries.error(nil)
	dropped.message = fmt.Sprintf("cannot %s: %s did not answer and may still hold the operations, so try again when all members are back; "+
		"the others have dropped those before index %d", r.tries.action, strings.Join(r.candidates, ", "), r.dropped.number("first_index"))
	return dropped
}

func (r *reader) ruleOut(address string) {
	r.candidates = slices.DeleteFunc(slices.Clone(r.candidates), func(candidate string) bool { return candidate == address })
}

// judge decides whether another member can help.
func (r *reader) judge(f *failure) *failure {
	first := f.number("first_index")
	switch {
	case f.reason == ReasonOutOfRange && first != 0:
		if r.dropped == nil || first < r.dropped.number("first_index") {
			r.dropped = f
		}
		f.class = unreached
		r.ruleOut(f.address)
	case f.class == unusable:
		r.ruleOut(f.address)
	case f.reason == ReasonOutOfRange, f.reason == ReasonOtherPast, f.reason == ReasonWrongCluster, f.reason == ReasonInvalidRequest:
		f.class = refused
	case f.class == forgotten:
		f.class = temporary
	}
	if r.dropped != nil && len(r.candidates) == 0 {
		r.dropped.class = refused
		return r.dropped
	}
	return f
}

// stream yields the batches of one stream. It returns nil if no further stream is needed.
func (r *reader) stream(ctx context.Context, address string) *failure {
	l, f := r.client.connections.link(ctx, address, forStream)
	if f != nil {
		return f
	}
	defer l.release()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// Only the time in which the stream is waited for counts, not that in the caller's loop.
	began := time.Now()
	hasLimit := r.rest.Limit != 0
	waitingSince := began
	stop := r.limitWait(ctx, l.socket, cancel)
	response, err := r.load(ctx, l)
	receive := receiveOnce(response)
	if response == nil && err == nil {
		receive, err = r.open(ctx, l)
	}
	stop()
	for err == nil {
		var message logMessage
		if response != nil {
			// The timers would cost a load more than decoding it does.
			message, err = receive()
		} else {
			waitingSince = time.Now()
			stop = r.limitWait(ctx, l.socket, cancel)
			message, err = receive()
			stop()
		}
		if err != nil {
			break
		}
		if part := r.rest.ignoredPart(message.operations); part != "" {
			problem := "the server is too old for a selection with " + part + ": upgrade all members"
			return &failure{class: refused, address: address, reason: ReasonFeatureUnavailable, message: problem}
		}
		before := r.cursor
		batch, problem := r.advance(message, hasLimit)
		if problem != nil {
			return &failure{class: refused, address: address, message: problem.Error() + ": do not use its answers, and see its log"}
		}
		hasMoved := len(batch.Operations) > 0 || r.searchedThrough != before.searchedThrough || r.rest.ResumeToken != before.rest.ResumeToken ||
			r.rest.ExpiredThrough != before.rest.ExpiredThrough
		if hasMoved || r.isWatch {
			r.progressed()
		}
		if hasMoved && !r.yield(batch, nil) {
			return nil
		}
		if ctx.Err() != nil {
			// gRPC would still deliver the messages that it has buffered.
			err = ctx.Err()
		}
	}
	switch {
	case !r.isWatch && (r.isComplete || err == io.EOF):
		return nil
	case err == io.EOF:
		err = errors.New("the server ended the stream")
	case ctx.Err() != nil:
		if !r.isWatch && r.failingSince.IsZero() {
			r.failingSince = waitingSince
		}
		err = errors.New("no answer in time")
	}
	f = l.failure(ctx, err)
	// A watch outlasts the time without a leader, in which there is nothing to send.
	wasIdle := f.reason == "" && f.class == lost && l.socket.failed.Load() == nil && time.Since(began) >= watchIdleMin
	if r.isWatch && (f.reason == ReasonNoLeader || wasIdle) {
		r.failingSince = time.Time{}
	}
	return f
}

// limitWait calls cancel if a message takes too long, unless stop is called before. A silent member leaves time for another, but a long
// message on a slow link gets all the time.
func (r *reader) limitWait(ctx context.Context, s *socket, cancel func()) (stop func()) {
	silenceMax := r.client.options.timeout / silenceDivisor
	waitMax := time.Until(r.client.deadline(ctx))
	if r.isWatch {
		silenceMax = max(silenceMax, watchSilenceMin)
		waitMax = max(waitMax, watchTransferMax)
	}
	received := s.received.Load()
	stopped := make(chan struct{})
	timer := time.AfterFunc(silenceMax, func() {
		for end := time.After(waitMax - silenceMax); s.received.Load()-received >= longTransferBytes; {
			received = s.received.Load()
			select {
			case <-time.After(silenceMax):
			case <-end:
				cancel()
				return
			case <-stopped:
				return
			}
		}
		cancel()
	})
	return func() {
		timer.Stop()
		close(stopped)
	}
}

// load returns the whole result if this is the first attempt of a load, or an error. With neither, the read needs a stream.
func (r *reader) load(ctx context.Context, l link) (*raftlogv1.ReadResponse, error) {
	if !r.isNewLoad {
		return nil, nil
	}
	r.isNewLoad = false
	began := time.Now()
	response, err := l.loads.load(ctx, l, r.readRequest())
	if time.Since(began) >= slowLoad {
		r.client.loadTarget.markBusy(l.address, time.Now())
	}
	return response, err
}

// open begins a stream at the cursor, and returns the function that receives its messages.
func (r *reader) open(ctx context.Context, l link) (func() (logMessage, error), error) {
	ctx = l.authorize(ctx)
	log := raftlogv1.NewOperationLogClient(l.channel)
	if r.isWatch {
		stream, err := log.Watch(ctx, r.watchRequest())
		return func() (logMessage, error) {
			response, err := stream.Recv()
			if err != nil {
				return logMessage{}, err
			}
			return logMessage{
				response.Operations, response.GetSearchedThrough(), response.ResumeToken, response.SinceIndex,
				response.ExpiredThrough, response.ExpiryChecksum,
			}, nil
		}, err
	}
	stream, err := log.Read(ctx, r.readRequest())
	return func() (logMessage, error) {
		response, err := stream.Recv()
		if err != nil {
			return logMessage{}, err
		}
		return readMessageOf(response), nil
	}, err
}

// receiveOnce presents the whole result of a read as a stream with one message.
func receiveOnce(response *raftlogv1.ReadResponse) func() (logMessage, error) {
	return func() (logMessage, error) {
		if response == nil {
			return logMessage{}, io.EOF
		}
		message := readMessageOf(response)
		response = nil
		return message, nil
	}
}

func readMessageOf(response *raftlogv1.ReadResponse) logMessage {
	return logMessage{response.Operations, response.GetSearchedThrough(), "", response.SinceIndex, response.ExpiredThrough, response.ExpiryChecksum}
}
