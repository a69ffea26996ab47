package raftlog

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"raftlog.io/sdk/go/raftlogv1"
)

func logged(indexes ...uint64) (operations []*raftlogv1.LoggedOperation) {
	for _, index := range indexes {
		operations = append(operations, &raftlogv1.LoggedOperation{Index: index, Data: []byte("x")})
	}
	return operations
}

func TestBrokenReadContinuesWhereItWas(t *testing.T) {
	t.Parallel()
	filter := []string{"s"}
	// A step is a stream: the request that it expects as "from limit last", its only message, and its end.
	type step struct {
		request  string
		indexes  []uint64
		searched uint64
		end      error
	}
	broken := status.Error(codes.Unavailable, "broken")
	for name, test := range map[string]struct {
		selection Selection
		steps     []step
		want      string
	}{
		"all":       {Selection{}, []step{{"1 0 0", []uint64{1, 2}, 2, broken}, {"3 0 0", []uint64{3}, 3, nil}}, "1:x 2:x 3:x through 3"},
		"filter":    {Selection{Subjects: filter}, []step{{"1 0 0", []uint64{4}, 9, broken}, {"10 0 0", []uint64{12}, 20, nil}}, "4:x 12:x through 20"},
		"limit":     {Selection{Subjects: filter, Limit: 2}, []step{{"1 2 0", []uint64{4}, 5, broken}, {"6 1 0", []uint64{7}, 9, broken}}, "4:x 7:x through 7"},
		"last":      {Selection{Last: 2}, []step{{"1 0 2", nil, 0, broken}, {"1 0 2", []uint64{8}, 8, broken}, {"9 1 0", []uint64{9}, 9, nil}}, "8:x 9:x through 9"},
		"after all": {Selection{}, []step{{"1 0 0", []uint64{1}, 1, broken}, {"2 0 0", nil, 0, nil}}, "1:x through 1"},
		"behind":    {Selection{}, []step{{"1 0 0", []uint64{1}, 1, broken}, {"2 0 0", nil, 0, refusal(codes.OutOfRange, ReasonOutOfRange, nil)}}, "error"},
		"gap":       {Selection{}, []step{{"1 0 0", []uint64{1, 3}, 3, nil}}, "error"},
		"repeat":    {Selection{Subjects: filter}, []step{{"1 0 0", []uint64{4, 4}, 4, nil}}, "error"},
		"too many":  {Selection{Limit: 1}, []step{{"1 1 0", []uint64{1, 2}, 2, nil}}, "error"},
	} {
		t.Run(name, func(t *testing.T) {
			var streams atomic.Int32
			node := &fakeNode{read: func(request *raftlogv1.ReadRequest, stream raftlogv1.OperationLog_ReadServer) error {
				step := test.steps[streams.Add(1)-1]
				equal(t, fmt.Sprint(request.FromIndex, request.Limit, request.Last), step.request)
				if err := stream.Send(&raftlogv1.ReadResponse{Operations: logged(step.indexes...), SearchedThrough: &step.searched}); err != nil {
					return err
				}
				return step.end
			}}
			got := "error"
			if history, err := connect(t, node.start(t)).Read(t.Context(), test.selection); err == nil {
				got = fmt.Sprint(summary(history.Operations), " through ", history.SearchedThrough)
			}
			equal(t, got, test.want)
			equal(t, int(streams.Load()), len(test.steps))
		})
	}
}

func TestReadTriesOtherMembersForDroppedOperations(t *testing.T) {
	t.Parallel()
	member := func(response *raftlogv1.ReadResponse, first string) string {
		return (&fakeNode{read: func(_ *raftlogv1.ReadRequest, stream raftlogv1.OperationLog_ReadServer) error {
			if response == nil {
				return refusal(codes.OutOfRange, ReasonOutOfRange, map[string]string{"first_index": first})
			}
			return stream.Send(response)
		}}).start(t)
	}
	through := uint64(2)
	whole := member(&raftlogv1.ReadResponse{Operations: logged(2), SearchedThrough: &through}, "")
	read := func(addresses string) (History, error) {
		return connect(t, addresses).Read(t.Context(), Selection{Subjects: []string{"s"}})
	}
	equal(t, summary(must(read(member(nil, "9")+","+whole)).Operations), "2:x")
	_, err := read(member(nil, "5") + "," + member(nil, "9"))
	equal(t, as[*HistoryDroppedError](t, err).FirstIndex, 5)
}

func TestAServerThatLacksTheCallIsNotTriedAgain(t *testing.T) {
	t.Parallel()
	_, err := connect(t, (&fakeNode{}).start(t)).Subjects(t.Context(), SubjectQuery{})
	fails(t, err, "", NotAppended)
}

func TestWatchResumesByTokenAndEndsAtAnotherPast(t *testing.T) {
	t.Parallel()
	node := &fakeNode{watch: func(request *raftlogv1.WatchRequest, stream raftlogv1.OperationLog_WatchServer) error {
		switch fmt.Sprint(request.FromIndex, request.ResumeToken) {
		case "7":
			return errors.Join(stream.Send(&raftlogv1.WatchResponse{Operations: logged(7), ResumeToken: "a"}), stream.Send(&raftlogv1.WatchResponse{ResumeToken: "b"}))
		case "0b":
			return stream.Send(&raftlogv1.WatchResponse{Operations: logged(8), ResumeToken: "c"})
		}
		return refusal(codes.FailedPrecondition, ReasonOtherPast, nil)
	}}
	client := connect(t, node.start(t))
	var watched []Operation
	var ended error
	for next, err := range client.Watch(t.Context(), Selection{From: 7}) {
		if ended = err; err == nil {
			watched = append(watched, next)
		}
	}
	equal(t, summary(watched), "7:x 8:x")
	fails(t, ended, ReasonOtherPast, NotAppended)

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	for _, ended = range client.Watch(ctx, Selection{From: 7}) {
		cancel()
	}
	equal(t, errors.Is(ended, context.Canceled), true)
}

func TestInvalidSelectionIsRefusedAtOnce(t *testing.T) {
	client := connect(t, (&fakeNode{}).start(t))
	for _, selection := range []Selection{{Subjects: []string{""}}, {Prefixes: []string{"\xff"}}, {Limit: 1, Last: 1}, {ResumeToken: "t"}} {
		_, err := client.Read(t.Context(), selection)
		fails(t, err, ReasonInvalidRequest, NotAppended)
	}
}

func TestEachOperationOfAWatchHasATokenOfItsOwn(t *testing.T) {
	t.Parallel()
	node := &fakeNode{watch: func(_ *raftlogv1.WatchRequest, stream raftlogv1.OperationLog_WatchServer) error {
		operations := []*raftlogv1.LoggedOperation{{Index: 9, ResumeToken: "a"}, {Index: 10, ResumeToken: "b"}}
		return stream.Send(&raftlogv1.WatchResponse{Operations: operations, ResumeToken: "c"})
	}}
	for batch, err := range connect(t, node.start(t)).WatchBatches(t.Context(), Selection{From: 9}) {
		operations := must(batch, err).Operations
		equal(t, operations[0].ResumeToken+operations[1].ResumeToken+batch.ResumeToken, "abc")
		break
	}
}

func TestOnlyAStubIsErased(t *testing.T) {
	t.Parallel()
	data, headers := []byte("erased"), map[string]string{"erased": "true"}
	for _, sent := range []*raftlogv1.LoggedOperation{
		{Data: data, Headers: headers, Erased: true},
		{Data: data},
		{Data: []byte("placed"), Headers: headers},
	} {
		if got := operationOf(sent).Erased(); got != sent.GetErased() {
			t.Errorf("Erased() of %v is %t", sent, got)
		}
	}
}
