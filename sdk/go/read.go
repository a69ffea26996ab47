package raftlog

import (
	"context"
	"errors"
	"iter"
	"time"

	"raftlog.io/sdk/go/raftlogv1"
)

// An Operation is a committed operation.
type Operation struct {
	// Index counts the operations of the log: 1, 2, 3, ...
	Index   uint64
	Term    uint64
	Data    []byte
	Subject string
	Headers map[string]string
	// Time is when the leader appended the operation, and never before that of the previous operation. It is zero for operations from
	// before feature level 3.
	Time time.Time
	// Submitter is the identity of the client, such as "cn:shop", and empty for anonymous clients.
	Submitter string
	// SubmissionContinues is set if the next operation of the log was appended together with this one.
	SubmissionContinues bool
	// ResumeToken continues a watch exactly after this operation, also in another process: see [Selection.ResumeToken]. Store it in the
	// same transaction as the effect of the operation. It is empty in reads.
	ResumeToken string
	// DerivedID is set if a schedule has fired the operation, or a state machine has emitted it. [Delivery.ID] then returns it.
	DerivedID string
	// Tags are in byte order. A stub keeps them.
	Tags []string
}

// Erased reports whether the operation is a stub: its data are "erased", and its only header is erased: true. An erasure leaves stubs,
// both in a running cluster and in a restore.
func (o Operation) Erased() bool {
	return string(o.Data) == "erased" && len(o.Headers) == 1 && o.Headers["erased"] == "true"
}

// A Selection says which operations a read or a watch returns. The zero value selects all.
type Selection struct {
	// Subjects and Prefixes select the operations that have one of these subjects, or a subject that begins with one of these prefixes.
	// There can be 64 in all, and none may be empty.
	Subjects, Prefixes []string
	// Tags selects the operations that have all tags of any of up to 64 alternatives: {{"a", "b"}, {"c"}} means both a and b, or c. With
	// Subjects or Prefixes, both parts have to match.
	Tags [][]string
	// From is the first index; 0 means 1.
	From uint64
	// Since starts with the first operation at or after this time, but not before From. If there is none yet, it starts with the next
	// operation.
	Since time.Time
	// ResumeToken starts after the [Operation] or [Batch] of a watch that had this token, instead of at From or Since. It is not for reads.
	ResumeToken string
	// AllowStale ends the read at what one member has, which may lag behind, without asking the leader. A watch then begins without a
	// leader in a cluster that allows erasure too, and may return data that were erased meanwhile.
	AllowStale bool
	// SkipExpired passes over expired operations instead of failing with an [*ExpiredError], also over those that expire meanwhile.
	SkipExpired bool
	// ExpiredThrough is for the next page, or a stored ResumeToken. With the value from the earlier [History] or [Batch], the call passes
	// over only the operations that had expired then.
	ExpiredThrough uint64
	// ExpiryChecksum comes from the same [History] or [Batch] as ExpiredThrough.
	ExpiryChecksum uint64

	// The remaining fields are only for reads.

	// To is the last index; 0 means the end of the log.
	To uint64
	// Until ends before the first operation at or after this time, unless To comes earlier.
	Until time.Time
	// Limit selects only the first matches, and Last only the last, in ascending order. 0 means all. Only one of them can be set.
	Limit, Last uint64
}

// History is the whole result of a read.
type History struct {
	Operations []Operation
	// SearchedThrough is the index through which the log was read: the argument for [IfUnchanged] or [IfFilterUnchanged].
	SearchedThrough uint64
	// ExpiredThrough is 0 unless operations up to this index may be missing, because they have expired.
	ExpiredThrough uint64
	// ExpiryChecksum is passed on with ExpiredThrough, so that the next call notices what any rule has expired since.
	ExpiryChecksum uint64
}

// A Batch is a part of a read or a watch. It has no operations if it only reports progress.
type Batch struct {
	Operations []Operation
	// SearchedThrough is the index up to which all selected operations were returned.
	SearchedThrough uint64
	// ResumeToken continues a watch after this batch, also in another process: see [Selection.ResumeToken]. It is empty in reads.
	ResumeToken string
	// ExpiredThrough is as in [History]. After the first batch, it rises only with [Selection.SkipExpired].
	ExpiredThrough uint64
	// ExpiryChecksum is as in [History].
	ExpiryChecksum uint64
}

// Read returns the selected operations, including all that were acknowledged before the call. If the cluster has dropped some,
// it fails with a [*HistoryDroppedError].
//
// A read with a filter that starts at the beginning, or has Last, leaves out expired operations, and sets [History.ExpiredThrough]. Other
// reads fail at them with an [*ExpiredError].
//
// Concurrent reads of exact subjects or of tags share requests, unless the context has outgoing gRPC metadata or the client has [WithDialOptions]
// without [WithSharedReads].
func (c *Client) Read(ctx context.Context, selection Selection) (History, error) {
	var history History
	for batch, err := range c.ReadBatches(ctx, selection) {
		if err != nil {
			return History{}, err
		}
		if history.Operations == nil {
			history.Operations = batch.Operations
		} else {
			history.Operations = append(history.Operations, batch.Operations...)
		}
		history.SearchedThrough = batch.SearchedThrough
		history.ExpiredThrough = batch.ExpiredThrough
		history.ExpiryChecksum = batch.ExpiryChecksum
	}
	return history, nil
}

// ReadBatches is like [Client.Read] for more operations than should be in memory at once. The iteration ends after an error.
func (c *Client) ReadBatches(ctx context.Context, selection Selection) iter.Seq2[Batch, error] {
	const isWatch = false
	return c.batches(ctx, selection, isWatch)
}

// Watch yields the selected operations in order, and then new operations as they are committed. After a failure it continues at any
// node, without gaps or repeats. It ends when the loop does, or after an error: the context has ended, no node has answered within the
// timeout of the client, operations were dropped ([*HistoryDroppedError]) or have expired ([*ExpiredError]), or the cluster has another
// history ([ReasonOtherPast], [ReasonWrongCluster]). It begins like [Client.Read], and [Client.WatchBatches] tells what had expired then.
func (c *Client) Watch(ctx context.Context, selection Selection) iter.Seq2[Operation, error] {
	batches := c.WatchBatches(ctx, selection)
	return func(yield func(Operation, error) bool) {
		for batch, err := range batches {
			if err != nil {
				yield(Operation{}, err)
				return
			}
			for _, operation := range batch.Operations {
				if !yield(operation, nil) {
					return
				}
			}
		}
	}
}

// WatchBatches is like [Client.Watch], and also reports progress. Store the resume tokens of batches without operations too, so that
// the position of a rare subject does not fall out of retention.
func (c *Client) WatchBatches(ctx context.Context, selection Selection) iter.Seq2[Batch, error] {
	const isWatch = true
	return c.batches(ctx, selection, isWatch)
}

func (s Selection) check(isWatch bool) error {
	switch {
	case isWatch && (s.To != 0 || !s.Until.IsZero() || s.Limit != 0 || s.Last != 0):
		return errors.New("only reads can have To, Until, Limit or Last")
	case s.ResumeToken != "" && (!isWatch || s.From != 0 || !s.Since.IsZero()):
		return errors.New("only watches without From and Since can have a ResumeToken")
	case s.ResumeToken != "" && !isText(s.ResumeToken, subjectBytesMax):
		return errors.New("the ResumeToken is not one of a watch")
	case s.Limit != 0 && s.Last != 0:
		return errors.New("give either Limit or Last")
	}
	return s.Filter().check()
}

func (s Selection) hasFilter() bool {
	return !s.Filter().isEmpty()
}

// sinceMicros is 0 without a time.
func (s Selection) sinceMicros() uint64 { return firstMicrosAt(s.Since) }

// untilMicros is nil without a time.
func (s Selection) untilMicros() *uint64 {
	if s.Until.IsZero() {
		return nil
	}
	return new(firstMicrosAt(s.Until))
}

// firstMicrosAt returns the first time of the log that is not before t.
func firstMicrosAt(t time.Time) uint64 {
	return uint64(max(t.Add(time.Microsecond-1).UnixMicro(), 0))
}

// ignoredPart names the part of the selection that an operation shows to be unknown to its server, or returns "".
func (s Selection) ignoredPart(operations []*raftlogv1.LoggedOperation) string {
	until := s.untilMicros()
	for _, logged := range operations {
		switch {
		case len(s.Tags) > 0 && len(logged.GetTags()) == 0:
			return "Tags"
		case until != nil && logged.GetTimeMicros() >= *until:
			return "Until"
		}
	}
	return ""
}

func operationOf(logged *raftlogv1.LoggedOperation) Operation {
	return Operation{
		Index:               logged.GetIndex(),
		Term:                logged.GetTerm(),
		Data:                logged.GetData(),
		Subject:             logged.GetSubject(),
		Headers:             logged.GetHeaders(),
		Time:                timeOf(logged.GetTimeMicros()),
		Submitter:           logged.GetSubmitter(),
		SubmissionContinues: logged.GetSubmissionContinues(),
		ResumeToken:         logged.GetResumeToken(),
		DerivedID:           logged.GetDerivedId(),
		Tags:                logged.GetTags(),
	}
}
