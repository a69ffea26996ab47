package raftlog

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"raftlog.io/sdk/go/raftlogv1"
)

// The interface has no other methods than those that users have implemented.
var _ raftlogv1.OperationLogClient = interface {
	Watch(context.Context, *raftlogv1.WatchRequest, ...grpc.CallOption) (raftlogv1.OperationLog_WatchClient, error)
	Read(context.Context, *raftlogv1.ReadRequest, ...grpc.CallOption) (raftlogv1.OperationLog_ReadClient, error)
	ListSubjects(context.Context, *raftlogv1.ListSubjectsRequest, ...grpc.CallOption) (*raftlogv1.ListSubjectsResponse, error)
	GetLogStatus(context.Context, *raftlogv1.GetLogStatusRequest, ...grpc.CallOption) (*raftlogv1.GetLogStatusResponse, error)
}(nil)

var oneSubject = Selection{Subjects: []string{"s"}}

// namedNode responds to a load with its name and that of the method. before may delay or fail a call of ReadMany.
func namedNode(name string, before func(context.Context) error) *fakeNode {
	response := func(method string) *raftlogv1.ReadResponse {
		through := uint64(1)
		return &raftlogv1.ReadResponse{Operations: []*raftlogv1.LoggedOperation{{Index: 1, Data: []byte(name + method)}}, SearchedThrough: &through}
	}
	return &fakeNode{
		read: func(_ *raftlogv1.ReadRequest, stream raftlogv1.OperationLog_ReadServer) error {
			return stream.Send(response(".Read"))
		},
		readMany: func(ctx context.Context, request *raftlogv1.ReadManyRequest) (*raftlogv1.ReadManyResponse, error) {
			var all raftlogv1.ReadManyResponse
			for range request.Reads {
				all.Outcomes = append(all.Outcomes, &raftlogv1.ReadOutcome{Response: response(".ReadMany")})
			}
			return &all, before(ctx)
		},
	}
}

func succeed(context.Context) error { return nil }

func servedBy(ctx context.Context, client *Client) string {
	return string(must(client.Read(ctx, oneSubject)).Operations[0].Data)
}

func TestLoadThatMayHaveCredentialsInItsContextIsAStream(t *testing.T) {
	t.Parallel()
	address := namedNode("a", succeed).start(t)
	client := connect(t, address)
	equal(t, servedBy(t.Context(), client), "a.ReadMany")
	equal(t, servedBy(metadata.AppendToOutgoingContext(t.Context(), "tenant", "1"), client), "a.Read")
	equal(t, servedBy(t.Context(), connect(t, address, WithDialOptions(grpc.WithChainStreamInterceptor()))), "a.Read")
	equal(t, servedBy(t.Context(), connect(t, address, WithDialOptions(grpc.WithUserAgent("shop")), WithSharedReads())), "a.ReadMany")
}

func TestMissingReadManyIsTriedAgainLater(t *testing.T) {
	t.Parallel()
	var calls atomic.Int32
	address := namedNode("a", func(context.Context) error {
		if calls.Add(1) == 1 {
			return status.Error(codes.Unimplemented, "")
		}
		return nil
	}).start(t)
	client := connect(t, address)
	equal(t, servedBy(t.Context(), client), "a.Read")
	equal(t, servedBy(t.Context(), client), "a.Read")
	l, _ := client.connections.link(t.Context(), address, forCall)
	defer l.release()
	l.loads.unsupportedUntil = l.loads.unsupportedUntil.Add(-readManyRetryInterval)
	equal(t, servedBy(t.Context(), client), "a.ReadMany")
}

func TestLoadsPreferTheLeaderUntilItIsBusy(t *testing.T) {
	t.Parallel()
	var isBusy atomic.Bool
	leader := namedNode("leader", func(context.Context) error {
		if isBusy.Load() {
			return refusal(codes.ResourceExhausted, ReasonBackpressure, nil)
		}
		return nil
	}).start(t)
	client := connect(t, namedNode("follower", succeed).start(t)+","+leader)
	unlisted := namedNode("unlisted", succeed).start(t)
	client.considerLeader(unlisted, unlisted)
	equal(t, servedBy(t.Context(), client), "follower.ReadMany")
	client.considerLeader(leader, leader)
	equal(t, servedBy(t.Context(), client), "leader.ReadMany")
	isBusy.Store(true)
	equal(t, servedBy(t.Context(), client), "follower.Read")
	isBusy.Store(false)
	client.considerLeader(leader, leader)
	equal(t, servedBy(t.Context(), client), "follower.ReadMany")
	client.loadTarget.observe(leader, leader, time.Now().Add(leaderBusyFor))
	equal(t, servedBy(t.Context(), client), "leader.ReadMany")
}

func TestCallThatHangsEndsWithItsCallers(t *testing.T) {
	t.Parallel()
	calls := make(chan context.Context, 3)
	hung := namedNode("hung", func(ctx context.Context) error {
		calls <- ctx
		<-ctx.Done()
		return ctx.Err()
	}).start(t)
	client := connect(t, hung)
	ctx, cancel := context.WithCancel(t.Context())
	results := make(chan error)
	// The first call is that of a lone load, and the second that of a batch.
	var received []context.Context
	for range 2 {
		go func() {
			_, err := client.Read(ctx, oneSubject)
			results <- err
		}()
		received = append(received, <-calls)
	}
	cancel()
	for _, call := range received {
		equal(t, errors.Is(<-results, context.Canceled), true)
		<-call.Done()
	}
	equal(t, servedBy(t.Context(), connect(t, hung+","+namedNode("b", succeed).start(t), WithTimeout(4*time.Second))), "b.Read")
}

func TestOnlyALargeBatchTakesTheSecondSlot(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := loadBatcher{slot: make(chan struct{}, 1), secondSlot: make(chan struct{}, 1)}
		small, large := &loadBatch{large: make(chan struct{})}, &loadBatch{large: make(chan struct{})}
		close(large.large)
		began := time.Now()
		equal(t, b.awaitSlot(large), b.slot)
		equal(t, b.awaitSlot(small), nil)
		equal(t, b.awaitSlot(large), b.secondSlot)
		equal(t, b.awaitSlot(large), nil)
		equal(t, time.Since(began), 2*batchWaitMax)
	})
}
