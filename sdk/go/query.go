package raftlog

import (
	"context"
	"fmt"
	"time"

	"raftlog.io/sdk/go/raftlogv1"
)

const (
	queryBytesMax = 64 << 10
	// An attempt gets a part of the remaining time, as a node may wait for a replicator that is stuck.
	queryAttempts   = 3
	queryAttemptMin = time.Second
)

// An Answer is the result of a query.
type Answer struct {
	Result []byte
	// Index is the last operation that the state included, or 0.
	Index uint64
}

// A QueryOption changes one call of [Client.Query].
type QueryOption func(*queryOptions)

type queryOptions struct{ allowStale bool }

// AllowStale lets a node answer at once from its own state, which may lag behind, also without a leader.
func AllowStale() QueryOption {
	return func(o *queryOptions) { o.allowStale = true }
}

// Query asks the state machine of any member, without an entry in the log. The answer reflects every operation that was acknowledged
// before the call. Query and result have at most 64 KiB.
func (c *Client) Query(ctx context.Context, query []byte, opts ...QueryOption) (Answer, error) {
	if len(query) > queryBytesMax {
		return Answer{}, invalid("query", ReasonInvalidQuery, fmt.Errorf("it has %d bytes: at most %d are allowed", len(query), queryBytesMax))
	}
	var o queryOptions
	for _, option := range opts {
		option(&o)
	}
	deadline := c.deadline(ctx)
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	request := &raftlogv1.QueryRequest{Query: query, AllowStale: o.allowStale}
	var response raftlogv1.QueryResponse
	if err := c.repeat(ctx, attempts{action: "query"}, func(l link) *failure {
		ctx, cancel := context.WithTimeout(ctx, max(time.Until(deadline)/queryAttempts, queryAttemptMin))
		defer cancel()
		return l.invoke(ctx, raftlogv1.Operations_Query_FullMethodName, request, &response)
	}); err != nil {
		return Answer{}, err
	}
	return Answer{Result: response.GetResult(), Index: response.GetIndex()}, nil
}
