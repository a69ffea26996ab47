package raftlog

import (
	"fmt"
	"time"

	"raftlog.io/sdk/go/internal/tags"
	"raftlog.io/sdk/go/raftlogv1"
)

// A cursor is the position of a read or a watch, from which another stream can continue. It is pure.
type cursor struct {
	// rest is what remains to be read. Its From is the next index, and 0 only until the first operation after a resume token.
	rest Selection
	// searchedThrough is the index up to which all selected operations were returned.
	searchedThrough uint64
	// isComplete is set once a limit or the last index is reached.
	isComplete bool
	// hasBegun is set by the first message. From then on, an ExpiredThrough of 0 means that nothing may be missing.
	hasBegun bool
}

// A logMessage is a response of Read or Watch.
type logMessage struct {
	operations      []*raftlogv1.LoggedOperation
	searchedThrough uint64
	resumeToken     string
	// sinceIndex is 0 unless the replicator has begun at a time.
	sinceIndex     uint64
	expiredThrough uint64
	expiryChecksum uint64
}

func newCursor(selection Selection) cursor {
	if selection.ResumeToken == "" {
		selection.From = max(selection.From, 1)
	}
	return cursor{rest: selection}
}

// expiredThrough returns nil unless the request continues an earlier one.
func (c *cursor) expiredThrough() *uint64 {
	if !c.hasBegun && c.rest.ExpiredThrough == 0 {
		return nil
	}
	return new(c.rest.ExpiredThrough)
}

func (c *cursor) readRequest() *raftlogv1.ReadRequest {
	s := c.rest
	return &raftlogv1.ReadRequest{
		FromIndex:       s.From,
		ToIndex:         s.To,
		AllowStale:      s.AllowStale,
		Subjects:        s.Subjects,
		SubjectPrefixes: s.Prefixes,
		SkipExpired:     s.SkipExpired,
		ExpiredThrough:  c.expiredThrough(),
		ExpiryChecksum:  s.ExpiryChecksum,
		Limit:           s.Limit,
		Last:            s.Last,
		SinceMicros:     s.sinceMicros(),
		UntilMicros:     s.untilMicros(),
		Tags:            tags.JoinEach(s.Tags),
	}
}

func (c *cursor) watchRequest() *raftlogv1.WatchRequest {
	s := c.rest
	request := &raftlogv1.WatchRequest{
		ResumeToken:     s.ResumeToken,
		KeepAlive:       true,
		AllowStale:      s.AllowStale,
		Subjects:        s.Subjects,
		SubjectPrefixes: s.Prefixes,
		SkipExpired:     s.SkipExpired,
		ExpiredThrough:  c.expiredThrough(),
		ExpiryChecksum:  s.ExpiryChecksum,
		Tags:            tags.JoinEach(s.Tags),
	}
	if s.ResumeToken == "" {
		request.FromIndex = s.From
		request.SinceMicros = s.sinceMicros()
	}
	return request
}

// advance checks that a message continues the previous one, and moves on. hasLimit is set if the request of its stream had a limit.
func (c *cursor) advance(message logMessage, hasLimit bool) (Batch, error) {
	s := &c.rest
	c.hasBegun = true
	s.ExpiredThrough = max(s.ExpiredThrough, message.expiredThrough)
	s.ExpiryChecksum = max(s.ExpiryChecksum, message.expiryChecksum)
	if s.sinceMicros() != 0 {
		s.From = max(s.From, message.sinceIndex)
		s.Since = time.Time{}
	}
	var operations []Operation
	if count := uint64(len(message.operations)); count > 0 {
		remaining := s.Limit + s.Last
		if remaining != 0 && count > remaining {
			return Batch{}, fmt.Errorf("it sent %d operations instead of at most %d", count, remaining)
		}
		operations = make([]Operation, count)
		next := s.From
		hasGaps := s.hasFilter() || s.Last != 0
		for at, logged := range message.operations {
			index := logged.GetIndex()
			if index < next || index == 0 || index+1 == 0 || (index > next && next != 0 && !hasGaps && index-1 > s.ExpiredThrough) {
				return Batch{}, fmt.Errorf("it sent operation %d instead of %d", index, next)
			}
			operations[at] = operationOf(logged)
			next = index + 1
		}
		s.From = next
		c.searchedThrough = max(c.searchedThrough, next-1)
		if remaining != 0 {
			// Once the first of the last operations is known, the others follow it.
			s.Limit = remaining - count
			s.Last = 0
			c.isComplete = remaining == count
		}
	}
	if message.resumeToken != "" {
		s.ResumeToken = message.resumeToken
	}
	// Matches after the last operation of a limit were not returned, so that part of the log does not count as searched.
	if !(hasLimit && c.isComplete) {
		c.searchedThrough = max(c.searchedThrough, message.searchedThrough)
		// A new stream need not search the same operations again. But the last operations of a range can precede what was searched.
		if s.hasFilter() && s.Last == 0 {
			s.From = max(s.From, message.searchedThrough+1)
		}
	}
	c.isComplete = c.isComplete || (s.To != 0 && s.From > s.To)
	return Batch{
		Operations:      operations,
		SearchedThrough: c.searchedThrough,
		ResumeToken:     s.ResumeToken,
		ExpiredThrough:  s.ExpiredThrough,
		ExpiryChecksum:  s.ExpiryChecksum,
	}, nil
}
