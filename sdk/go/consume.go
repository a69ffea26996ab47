package raftlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"raftlog.io/sdk/go/internal/tags"
	"raftlog.io/sdk/go/raftlogv1"
)

const (
	// countMax is the maximum number of leases in a pull, and of operations in a lease.
	countMax = 1024
	// The cluster refuses a whole request for one longer delay, and keeps no more of an error.
	nackDelayMax      = time.Hour
	postponementMax   = 24 * time.Hour
	nackErrorBytesMax = 1024
	defaultDrain      = 10 * time.Second
)

// ErrLeaseLost is the [context.Cause] of a handler whose operation may have gone to another worker.
var ErrLeaseLost = errors.New("the lease is lost")

// ErrPostponed is wrapped by the errors of [Postpone], so that middleware can tell them from failures.
var ErrPostponed = errors.New("the operation is postponed")

// A Delivery is an operation for a [Handler].
type Delivery struct {
	Operation
	// Attempt is 1, and one more for each failure. An operation can also come again as attempt 1, as after a change of leader.
	Attempt int
	// Postponements is the number of times that this operation was postponed. A handler can give up by it, because
	// [ConsumerSettings.MaxAttempts] does not count them.
	Postponements int

	// lease is nil unless a worker has made the delivery, and place is the number of the operation in it.
	lease *lease
	place int
}

// MarkDone says that the work is done, so that the operation does not come again if the context of the handler ends, before or after
// this call. Call it before the handler returns.
func (d Delivery) MarkDone() {
	if d.lease != nil {
		d.lease.marked.Store(int64(d.place) + 1)
	}
}

// ID is the key for deduplication. It is the same in every attempt, and after a restore, also if that makes a schedule or a timer fire again.
func (d Delivery) ID() string {
	if d.DerivedID != "" {
		return d.DerivedID
	}
	var micros int64
	if !d.Time.IsZero() {
		micros = d.Time.UnixMicro()
	}
	return strconv.FormatUint(d.Index, 10) + "-" + strconv.FormatInt(micros, 10)
}

// A Handler acknowledges an operation by returning nil. After an error or a panic, the operation comes again after the backoff, and
// `raftctl consumer queues` shows the text. See also [Park], [RetryAfter] and [Postpone].
//
// The context ends when the lease is lost, or when the worker has stopped and the time of [WithDrain] has passed. The operation then
// comes again and no attempt is counted, also if the handler returns nil, unless it calls [Delivery.MarkDone].
type Handler func(ctx context.Context, delivery Delivery) error

type handlerError struct {
	cause  error
	action raftlogv1.LeaseAction
	// These are in milliseconds.
	delay, postponement *uint64
}

func (e *handlerError) Error() string { return fmt.Sprint(e.cause) }
func (e *handlerError) Unwrap() error { return e.cause }

// Park marks the error of a [Handler] as one that another attempt cannot fix. The queue waits for [Client.RetryQueues] or
// [Client.DropOperations].
func Park(err error) error {
	return &handlerError{cause: err, action: raftlogv1.LeaseAction_LEASE_ACTION_PARK}
}

// RetryAfter lets the operation of a [Handler] come again after this delay, at most an hour, instead of the backoff.
func RetryAfter(delay time.Duration, err error) error {
	return &handlerError{cause: err, action: raftlogv1.LeaseAction_LEASE_ACTION_NACK, delay: millisecondsUpTo(nackDelayMax, delay)}
}

// Postpone lets the operation of a [Handler] come again after this delay, at most 24 hours, and counts no attempt.
func Postpone(delay time.Duration) error {
	return &handlerError{
		cause:        ErrPostponed,
		action:       raftlogv1.LeaseAction_LEASE_ACTION_NACK,
		postponement: millisecondsUpTo(postponementMax, delay),
	}
}

func millisecondsUpTo(limit, delay time.Duration) *uint64 {
	return new(uint64(min(max(delay, 0), limit).Milliseconds()))
}

// A ConsumeOption changes one call of [Client.Consume].
type ConsumeOption func(*worker)

// WithConcurrency sets the number of queues that a worker handles at a time, from 1 to 1,024. The default is 16.
func WithConcurrency(queues int) ConsumeOption {
	return func(w *worker) { w.concurrency = queues }
}

// WithLeaseOperations sets the maximum number of operations in a lease, from 1 to 1,024. The default is 64. A worker asks for
// fewer at first, and while its handlers are slow.
func WithLeaseOperations(operations int) ConsumeOption {
	return func(w *worker) { w.leaseOperations = operations }
}

// WithDrain lets the handlers that run go on for this time after the context of [Client.Consume] has ended. Meanwhile the worker keeps
// their leases, and begins no further operation. The default is 10 seconds, and 0 cancels them at once.
func WithDrain(drain time.Duration) ConsumeOption {
	return func(w *worker) { w.drain = drain }
}

// WithDelay declares the consumer with this [ConsumerSettings.Delay], in place of that of the settings. Here, 0 removes a delay.
func WithDelay(delay time.Duration) ConsumeOption {
	return func(w *worker) { w.delay = cmp.Or(delay, noDelay) }
}

// Consume declares a consumer, and calls the handler for each of its operations, at least once: in order within each subject, and for
// several subjects at a time. All workers of a consumer share its operations.
//
// Consume outlasts outages. It logs warnings about them, about failed handlers and about lost leases (see [WithLogger]). When the
// context ends, it waits for the handlers (see [WithDrain]), releases its leases, and returns nil. It fails if the cluster refuses it, as
// with [ReasonNoSuchConsumer] after a deletion, [ReasonConsumerDiffers] or [ReasonForbidden].
func (c *Client) Consume(ctx context.Context, name string, settings ConsumerSettings, handler Handler, opts ...ConsumeOption) error {
	w := &worker{client: c, name: name, handler: handler, concurrency: 16, leaseOperations: 64, drain: defaultDrain}
	for _, option := range opts {
		option(w)
	}
	if handler == nil || min(w.concurrency, w.leaseOperations) < 1 || max(w.concurrency, w.leaseOperations) > countMax {
		problem := fmt.Errorf("it needs a handler, and a concurrency and operations in a lease from 1 to %d", countMax)
		return invalid("consume", ReasonInvalidRequest, problem)
	}
	if problem := tags.CheckAlternatives(settings.Tags); problem != nil {
		return invalid("consume", ReasonInvalidRequest, problem)
	}
	settings.Delay = cmp.Or(w.delay, settings.Delay)
	declaration := settings.declaration(name)
	declaration.Worker = newWorkerName()
	err := w.outlastOutages(ctx, func() error {
		ctx, cancel := context.WithTimeout(ctx, c.options.timeout)
		defer cancel()
		_, err := c.declare(ctx, declaration)
		return err
	})
	if ctx.Err() != nil {
		return nil
	} else if err != nil {
		return err
	}
	w.pulls = &pulls{declaration: declaration, transfer: newTransfer()}
	w.pace = newPace(w.leaseOperations)
	return w.run(ctx)
}
