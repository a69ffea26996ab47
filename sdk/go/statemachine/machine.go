// Package statemachine serves a state machine of the Raft Log Replicator: an application that runs next to each replicator, receives
// every committed operation in order and exactly once, and answers clients with its results.
//
// For a state that fits in memory, write a [State] with two methods, and pass it to [InMemory], which adds timers, outputs, snapshots
// and the position. For a state in a database, implement [Machine]. [Run] serves either.
//
// # Determinism
//
// Each member computes its state alone, so effects and results must depend only on the state and the operations: not on [time.Now],
// random numbers, goroutines, the order of a map, or anything outside the process. Use [Operation.Time] and [Timers] instead of a
// clock. Reject an invalid operation by its result, never by an error or a panic: every member would get it again and again.
//
// `raftctl state-machine test` checks these rules without a cluster.
package statemachine

import (
	"errors"
	"fmt"
	"io"
	"strconv"
	"time"
)

// An Operation is a committed operation. The state machine may keep its data, headers and tags.
type Operation struct {
	// Index counts the operations of the log: 1, 2, 3, ...
	Index   uint64
	Term    uint64
	Data    []byte
	Subject string
	Headers map[string]string
	// Time is when the leader appended the operation, in UTC. It is the same on every member, and never decreases. Operations from before
	// feature level 3 have the Unix time 0.
	Time time.Time
	// Submitter is the identity of the client, such as "cn:shop", and empty for anonymous clients.
	Submitter string
	// SubmissionContinues is set if the next operation was appended together with this one.
	SubmissionContinues bool
	// DerivedID is set if a schedule has fired the operation, or if it is an output.
	DerivedID string
	// Tags are in byte order.
	Tags []string
}

// ID tells the operation from all others. It stays after a restore, also if that makes a schedule fire again.
func (o Operation) ID() string {
	if o.DerivedID != "" {
		return o.DerivedID
	}
	return strconv.FormatUint(o.Index, 10) + "-" + strconv.FormatUint(uint64(microsOf(o.Time)), 10)
}

// IsTick reports whether the leader has appended the operation only to let time pass, see [Waker].
func (o Operation) IsTick() bool { return o.Subject == "$tick" }

// IsOutput reports whether the operation is an [Output] of the state machine itself, see [Emitter].
func (o Operation) IsOutput() bool { return o.Submitter == "state-machine" }

// A Position says which operations a state includes. That of an empty state is zero.
type Position struct {
	// Index is that of the last operation.
	Index uint64
	// Cluster is the ID of the cluster that the operations are from.
	Cluster uint64
}

// A Batch is one or more consecutive operations.
type Batch struct {
	Operations []Operation
	// Position is that of the state after the operations.
	Position Position
}

// A Machine is a state that every member builds from the same operations. Its methods are called one at a time, so they need no locks.
// A panic ends the process, which continues from its stored state after a restart.
type Machine interface {
	// Position returns the position of the state as it would be after a crash.
	Position() (Position, error)

	// Apply applies the operations in order, and stores the position of the batch with their effects, in the same transaction. It returns
	// a result of up to 64 KiB for each operation, or no results at all, and must not change them later.
	//
	// An error means that this member cannot apply the batch, for example because its disk is full, and has left its state as it was.
	// The replicator reports the error, and sends the operations again later. See also [OperationError].
	Apply(batch Batch) (results [][]byte, err error)

	// Query reads the state, and returns up to 64 KiB. Errors that wrap [ErrInvalidQuery], [ErrNotFound] or [ErrBusy] concern the query,
	// and others this member.
	Query(query []byte) ([]byte, error)

	// Snapshot takes a copy of the state, such as a read transaction, and returns a function that writes it. That function is called
	// exactly once, while further operations are applied, which must not change the copy.
	Snapshot() (write func(io.Writer) error, err error)

	// Restore replaces the whole state by a snapshot, and its position by this one, durably if the state is stored. Reading fails if the
	// snapshot does not arrive completely. Then state and position must stay as they were, or become empty.
	Restore(position Position, snapshot io.Reader) error
}

// A Waker is a [Machine] with deadlines. It keeps them in its state and its snapshots. Before it applies an operation, it fires those that
// are not after the operation's time; queries fire none. If a deadline is due and no operation comes, the leader appends a tick, whose
// result should be empty.
type Waker interface {
	// WakeAt returns the earliest deadline, or the zero time if there is none.
	WakeAt() time.Time
}

// Errors of [Machine.Query] and [State.Query], which the client gets with the corresponding reason.
var (
	ErrInvalidQuery = errors.New("invalid query")
	ErrNotFound     = errors.New("not found")
	// ErrBusy lets the client try again later.
	ErrBusy = errors.New("busy")
)

// An OperationError is an error of [Machine.Apply] that is due to one operation of the batch. Apply is then called again with the
// operations before it, and the replicator's status names it.
type OperationError struct {
	Index uint64
	Err   error
}

func (e *OperationError) Error() string { return fmt.Sprintf("operation %d: %v", e.Index, e.Err) }

func (e *OperationError) Unwrap() error { return e.Err }
