package raftlog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"raftlog.io/sdk/go/raftlogv1"
)

// A SubjectQuery selects a page of the list of subjects. The zero value selects the first 100 of all subjects.
type SubjectQuery struct {
	// Prefix selects the subjects that begin with it, and After those that come after it in byte order.
	Prefix, After string
	// Limit is the maximum number of subjects in a page, up to 1,000; 0 means 100.
	Limit uint32
	// From and To are the first and the last operation that count; 0 means the start and the end of the log. A log that has dropped
	// operations needs From.
	From, To uint64
	// WithOperations also returns the latest operation of each subject.
	WithOperations bool
}

// A ListedSubject is a subject, with the index and the time of its latest operation.
type ListedSubject struct {
	Subject string
	Index   uint64
	Time    time.Time
	// Operation is nil without [SubjectQuery.WithOperations].
	Operation *Operation
}

// A SubjectPage is a part of the list of subjects. It may be short or empty although more subjects follow.
type SubjectPage struct {
	// Subjects are in byte order.
	Subjects []ListedSubject
	// Next is the query for the next page, which shows the same moment. It is nil at the end of the list.
	Next *SubjectQuery
	// SearchedThrough is the index up to which the page shows the log. A watch from the next index on continues without a gap.
	SearchedThrough uint64
}

// Subjects returns a page of the subjects, each with its latest operation. It includes all operations that were acknowledged before the
// call. Instead of leaving out subjects whose operations were dropped, it fails with a [*HistoryDroppedError].
func (c *Client) Subjects(ctx context.Context, query SubjectQuery) (SubjectPage, error) {
	request := &raftlogv1.ListSubjectsRequest{
		Prefix:         query.Prefix,
		After:          query.After,
		Limit:          query.Limit,
		FromIndex:      query.From,
		ToIndex:        query.To,
		WithOperations: query.WithOperations,
	}
	response, err := c.listSubjects(ctx, "list subjects", request)
	if err != nil {
		return SubjectPage{}, err
	}
	return pageOf(query, response), nil
}

func (c *Client) listSubjects(ctx context.Context, action string, request *raftlogv1.ListSubjectsRequest) (*raftlogv1.ListSubjectsResponse, error) {
	if slices.ContainsFunc([]string{request.Prefix, request.After}, func(s string) bool { return s != "" && !isText(s, subjectBytesMax) }) {
		return nil, invalid(action, ReasonInvalidRequest, fmt.Errorf("a prefix or subject has at most %d bytes of UTF-8", subjectBytesMax))
	}
	// A reader knows how to find a member that keeps enough.
	r := reader{client: c, tries: attempts{action: action, addresses: len(c.readers.addresses)}, candidates: c.readers.addresses}
	var response *raftlogv1.ListSubjectsResponse
	if err := r.run(ctx, func(ctx context.Context, address string) *failure {
		l, f := c.connections.link(ctx, address, forStream)
		if f != nil {
			return f
		}
		defer l.release()
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer r.limitWait(ctx, l.socket, cancel)()
		var err error
		if response, err = raftlogv1.NewOperationLogClient(l.channel).ListSubjects(l.authorize(ctx), request); err == nil {
			return nil
		}
		if ctx.Err() != nil {
			err = errors.New("no answer in time")
		}
		return l.failure(ctx, err)
	}); err != nil {
		return nil, err
	}
	return response, nil
}

func pageOf(query SubjectQuery, response *raftlogv1.ListSubjectsResponse) SubjectPage {
	page := SubjectPage{SearchedThrough: response.GetSearchedThrough()}
	for _, listed := range response.GetSubjects() {
		subject := ListedSubject{Subject: listed.GetSubject(), Index: listed.GetIndex(), Time: timeOf(listed.GetTimeMicros())}
		if logged := listed.GetOperation(); logged != nil {
			operation := operationOf(logged)
			subject.Operation = &operation
		}
		page.Subjects = append(page.Subjects, subject)
	}
	if response.GetNext() != "" {
		query.After = response.GetNext()
		query.To = page.SearchedThrough
		page.Next = &query
	}
	return page
}
