package raftlog

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"raftlog.io/sdk/go/raftlogv1"
)

const (
	// countMax is the maximum number of leases in a pull, and of operations in a lease.
	countMax = 1024
	// After leaseUseMax, a worker gives the rest of a lease back. So other queues get a slot, and a crash repeats little.
	leaseUseMax = time.Second
	// The cluster refuses a whole request for one longer delay, and keeps no more of an error.
	nackDelayMax      = time.Hour
	nackErrorBytesMax = 1024
)

// ErrLeaseLost is the [context.Cause] of a handler whose operation may have gone to another worker.
var ErrLeaseLost = errors.New("the lease is lost")

// A Delivery is an operation for a [Handler].
type Delivery struct {
	Operation
	// Attempt is 1, and one more for each failure. An operation can also come again as attempt 1, as after a change of leader.
	Attempt int
}

// ID is the key for deduplication. It is the same in every attempt, and after a restore.
func (d Delivery) ID() string {
	var micros int64
	if !d.Time.IsZero() {
		micros = d.Time.UnixMicro()
	}
	return strconv.FormatUint(d.Index, 10) + "-" + strconv.FormatInt(micros, 10)
}

// A Handler acknowledges an operation by returning nil. After an error or a panic, the operation comes again after the backoff, and
// `raftctl consumer queues` shows the text. See also [Park] and [RetryAfter].
//
// The context ends when the worker stops or the lease is lost. An error then counts no attempt.
type Handler func(ctx context.Context, delivery Delivery) error

type handlerError struct {
	cause  error
	action raftlogv1.LeaseAction
	delay  *uint64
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
	milliseconds := proto.Uint64(uint64(min(max(delay, 0), nackDelayMax).Milliseconds()))
	return &handlerError{cause: err, action: raftlogv1.LeaseAction_LEASE_ACTION_NACK, delay: milliseconds}
}

// A ConsumeOption changes one call of [Client.Consume].
type ConsumeOption func(*worker)

// WithConcurrency sets the number of queues that a worker handles at a time, from 1 to 1,024. The default is 16.
func WithConcurrency(queues int) ConsumeOption {
	return func(w *worker) { w.concurrency = queues }
}

// WithLeaseOperations sets the maximum number of operations in a lease, from 1 to 1,024. The default is 64.
func WithLeaseOperations(operations int) ConsumeOption {
	return func(w *worker) { w.leaseOperations = operations }
}

// Consume declares a consumer, and calls the handler for each of its operations, at least once: in order within each subject, and for
// several subjects at a time. All workers of a consumer share its operations.
//
// Consume outlasts outages, about which it logs warnings (see [WithLogger]). When the context ends, it waits for the handlers, releases
// its leases, and returns nil. It fails if the cluster refuses it, as with [ReasonNoSuchConsumer] after a deletion,
// [ReasonConsumerDiffers] or [ReasonForbidden].
func (c *Client) Consume(ctx context.Context, name string, settings ConsumerSettings, handler Handler, opts ...ConsumeOption) error {
	w := &worker{client: c, name: name, handler: handler, concurrency: 16, leaseOperations: 64}
	for _, option := range opts {
		option(w)
	}
	if handler == nil || min(w.concurrency, w.leaseOperations) < 1 || max(w.concurrency, w.leaseOperations) > countMax {
		problem := fmt.Errorf("it needs a handler, and a concurrency and operations in a lease from 1 to %d", countMax)
		return invalid("consume", ReasonInvalidRequest, problem)
	}
	err := w.outlastOutages(ctx, 0, func(ctx context.Context) error {
		_, err := c.DeclareConsumer(ctx, name, settings)
		return err
	})
	if ctx.Err() != nil {
		return nil
	} else if err != nil {
		return err
	}
	return w.run(ctx)
}

// A lease belongs to the loop of its worker. The goroutine of its handler only reads leased and ctx, and sets doneThrough, ack and took.
type lease struct {
	leased *raftlogv1.Lease
	ctx    context.Context
	cancel context.CancelCauseFunc
	// renewed is when the timeout of the lease last began. A lease that is lost is not extended.
	renewed     time.Time
	isLost      bool
	doneThrough atomic.Uint64
	ack         raftlogv1.Acknowledgement
	took        time.Duration
}

func (l *lease) lose() {
	l.isLost = true
	l.cancel(ErrLeaseLost)
}

// handle calls the handler for one operation after the other, and then passes the lease with its acknowledgement to the loop.
func (w *worker) handle(l *lease) {
	began := time.Now()
	attempt := int(l.leased.GetAttempt())
	// This stays if the handler ends its goroutine.
	l.ack.Action = raftlogv1.LeaseAction_LEASE_ACTION_NACK
	defer func() {
		if value := recover(); value != nil {
			w.client.options.log().Error("a handler has panicked", "consumer", w.name, "panic", value, "stack", string(debug.Stack()))
			l.fail(fmt.Errorf("panic: %v", value))
		}
		l.ack.Token = l.leased.GetToken()
		l.ack.DoneThrough = l.doneThrough.Load()
		l.took = time.Since(began)
		w.handled <- l
	}()
	for _, logged := range l.leased.GetOperations() {
		if l.ctx.Err() != nil || time.Since(began) >= leaseUseMax {
			l.ack.Action = raftlogv1.LeaseAction_LEASE_ACTION_RELEASE
			return
		}
		if err := w.handler(l.ctx, Delivery{operationOf(logged), attempt}); err != nil {
			l.fail(err)
			return
		}
		l.doneThrough.Store(logged.GetIndex())
		attempt = 1
	}
	l.ack.Action = raftlogv1.LeaseAction_LEASE_ACTION_ACK
}

func (l *lease) fail(err error) {
	if marked := (*handlerError)(nil); errors.As(err, &marked) {
		l.ack.Action = marked.action
		l.ack.DelayMilliseconds = marked.delay
	} else if l.ctx.Err() != nil {
		l.ack.Action = raftlogv1.LeaseAction_LEASE_ACTION_RELEASE
		return
	}
	text := err.Error()
	l.ack.Error = strings.ToValidUTF8(text[:min(len(text), nackErrorBytesMax)], "?")
}
