package raftlog

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"raftlog.io/sdk/go/raftlogv1"
)

// whileBusy makes the calls of a test share a request: they begin while the lane is held, which ends once all of them wait.
func whileBusy(client *Client, k kind, count int, call func(int), meanwhile func()) {
	a := &client.appends
	l := a.lane(k)
	a.mu.Lock()
	l.isGathering = true
	l.calls++
	a.mu.Unlock()
	var running sync.WaitGroup
	for at := range count {
		running.Go(func() { call(at) })
	}
	for waiting := 0; waiting < count; time.Sleep(time.Millisecond) {
		a.mu.Lock()
		waiting = l.waiting
		a.mu.Unlock()
	}
	meanwhile()
	a.mu.Lock()
	l.isGathering = false
	l.calls--
	a.dispatch(k)
	a.mu.Unlock()
	running.Wait()
}

func TestConcurrentAppendsShareRequestsAndSurviveLostResponses(t *testing.T) {
	t.Parallel()
	for name, hasKey := range map[string]bool{"session": false, "keys": true} {
		t.Run(name, func(t *testing.T) {
			const callers = 3 * sequencesMax
			var shared atomic.Int32
			node := &fakeNode{after: func(_ context.Context, request *raftlogv1.AppendRequest, _ *raftlogv1.AppendResponse) error {
				if len(request.Submissions) > 1 && shared.Add(1) == 2 {
					return refusal(codes.Aborted, ReasonLeadershipLost, nil)
				}
				return nil
			}}
			client := connect(t, node.start(t))
			indexes := make([]uint64, callers)
			whileBusy(client, kind{hasKey: hasKey}, callers, func(at int) {
				var opts []AppendOption
				if hasKey {
					opts = append(opts, WithIdempotencyKey(fmt.Sprint(at)))
				}
				indexes[at] = must(client.Append(t.Context(), operation(fmt.Sprint(at)), opts...)).FirstIndex
			}, func() {})
			log := strings.Fields(node.operations())
			equal(t, len(log), callers)
			for at, index := range indexes {
				equal(t, log[index-1], fmt.Sprint(at))
			}
			// The submissions of the lost response are repeated one by one.
			if node.requests > callers/4 {
				t.Errorf("%d requests for %d appends", node.requests, callers)
			}
			equal(t, *client.appends.lane(kind{hasKey: hasKey}), lane{roundTrip: client.appends.lane(kind{hasKey: hasKey}).roundTrip})
		})
	}
}

func TestOperationOfACallerThatGaveUpIsNeverSent(t *testing.T) {
	t.Parallel()
	node := &fakeNode{}
	client := connect(t, node.start(t))
	ctx, cancel := context.WithCancel(t.Context())
	gaveUp := make(chan error)
	whileBusy(client, kind{}, 2, func(at int) {
		if at == 0 {
			_, err := client.Append(ctx, operation("abandoned"))
			gaveUp <- err
		} else {
			must(client.Append(t.Context(), operation("wanted")))
		}
	}, func() {
		cancel()
		if err := <-gaveUp; !errors.Is(err, context.Canceled) || OutcomeOf(err) != NotAppended {
			t.Error(err)
		}
	})
	equal(t, node.operations(), "wanted")
}

func TestRequestWithoutAnAnswerEndsWithItsCallers(t *testing.T) {
	t.Parallel()
	for name, cause := range map[string]error{"timeout": context.DeadlineExceeded, "cancel": context.Canceled, "close": ErrClosed} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			var client atomic.Pointer[Client]
			ended := make(chan struct{}, 3)
			node := &fakeNode{before: func(request context.Context, _ *raftlogv1.AppendRequest) error {
				switch cause {
				case context.Canceled:
					cancel()
				case ErrClosed:
					client.Load().Close()
				}
				<-request.Done()
				ended <- struct{}{}
				return request.Err()
			}}
			client.Store(connect(t, node.start(t), WithTimeout(3*time.Second)))
			whileBusy(client.Load(), kind{}, 2, func(int) {
				if _, err := client.Load().Append(ctx, operation("x")); !errors.Is(err, cause) || OutcomeOf(err) != Unknown {
					t.Error(err)
				}
			}, func() {})
			<-ended
		})
	}
}

func TestSlowOperationDoesNotHoldUpTheResultsOfOthers(t *testing.T) {
	t.Parallel()
	othersDone := make(chan struct{})
	node := &fakeNode{after: func(ctx context.Context, request *raftlogv1.AppendRequest, response *raftlogv1.AppendResponse) error {
		for at, outcome := range response.Outcomes {
			data := request.Submissions[at].Operations[0].Data
			deadline, _ := ctx.Deadline()
			switch {
			case string(data) == "parked":
				outcome.ErrorReason = string(ReasonNotExecuted)
				outcome.ErrorMetadata = map[string]string{"cause": "parked"}
				continue
			case string(data) == "slow" && time.Until(deadline) <= sharedWaitMax:
				outcome.ErrorReason = string(ReasonNotExecuted)
				continue
			case string(data) == "slow":
				<-othersDone
			}
			outcome.Results = []*raftlogv1.ExecutionResult{{Result: data, ResultAvailable: true}}
		}
		return nil
	}}
	client := connect(t, node.start(t))
	whileBusy(client, kind{waits: true}, 3, func(at int) {
		data := []string{"slow", "quick", "parked"}[at]
		receipt, err := client.Append(t.Context(), operation(data), WaitForResults())
		var committed *NotExecutedError
		if data == "parked" {
			if !errors.As(err, &committed) || committed.Cause != "parked" || committed.FirstIndex == 0 || OutcomeOf(err) != Appended {
				t.Error(err)
			}
		} else if equal(t, string(must(receipt, err).Results[0].Data), data); data == "quick" {
			close(othersDone)
		}
	}, func() {})
	equal(t, len(strings.Fields(node.operations())), 3)
}

func TestResultWithoutRoomInASharedResponseIsFetchedAlone(t *testing.T) {
	t.Parallel()
	long := bytes.Repeat([]byte("r"), 64<<10)
	node := &fakeNode{after: func(_ context.Context, _ *raftlogv1.AppendRequest, response *raftlogv1.AppendResponse) error {
		for at, outcome := range response.Outcomes {
			if outcome.Results = []*raftlogv1.ExecutionResult{{}}; at < 47 {
				outcome.Results[0] = &raftlogv1.ExecutionResult{Result: long, ResultAvailable: true}
			}
		}
		return nil
	}}
	client := connect(t, node.start(t))
	whileBusy(client, kind{waits: true}, 50, func(int) {
		equal(t, len(must(client.Append(t.Context(), operation("x"), WaitForResults())).Results[0].Data), len(long))
	}, func() {})
	equal(t, len(strings.Fields(node.operations())), 50)
}

func TestOutcomeAfterRefusals(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		refusals []Reason
		reason   Reason
		outcome  Outcome
		sessions int
	}{
		{[]Reason{ReasonNoLeader, ReasonBackpressure, ReasonLeadershipLost, "OF_A_LATER_VERSION"}, "", Appended, 1},
		{[]Reason{ReasonNoLeader, ReasonDiskFull}, ReasonDiskFull, NotAppended, 1},
		{[]Reason{ReasonForwardBroken, ReasonDiskFull}, ReasonDiskFull, Unknown, 1},
		{[]Reason{ReasonForwardBroken, ReasonConditionTooOld}, ReasonConditionTooOld, Unknown, 1},
		{[]Reason{ReasonSequenceForgotten}, ReasonSequenceForgotten, Unknown, 1},
		{[]Reason{ReasonSessionExpired}, "", Appended, 2},
		{[]Reason{ReasonSessionExpired, ReasonSessionExpired}, ReasonSessionExpired, NotAppended, 2},
		{[]Reason{ReasonLeadershipLost, ReasonSessionExpired}, ReasonSessionExpired, Unknown, 1},
	} {
		t.Run(fmt.Sprint(test.refusals), func(t *testing.T) {
			t.Parallel()
			var attempts atomic.Int32
			node := &fakeNode{before: func(context.Context, *raftlogv1.AppendRequest) error {
				if at := int(attempts.Add(1)) - 1; at < len(test.refusals) {
					return refusal(codes.Unavailable, test.refusals[at], map[string]string{"first_index": "5"})
				}
				return nil
			}}
			_, err := connect(t, node.start(t)).Append(t.Context(), operation("x"))
			if equal(t, OutcomeOf(err), test.outcome); err != nil {
				fails(t, err, test.reason, test.outcome)
				equal(t, node.operations(), "")
				equal(t, errors.As(err, new(*HistoryDroppedError)), false)
			}
			equal(t, node.sessions, test.sessions)
		})
	}
}

func TestBackpressureIsNotBlamedOnTheRate(t *testing.T) {
	t.Parallel()
	advice := (&failure{reason: ReasonBackpressure}).advice()
	equal(t, strings.Contains(advice, "executor") && !strings.Contains(advice, " rate"), true)
}

func TestSubmissionThatWouldFailASharedRequestIsRefusedAtOnce(t *testing.T) {
	t.Parallel()
	node := &fakeNode{}
	client := connect(t, node.start(t))
	x := []byte("x")
	for name, test := range map[string]struct {
		operations []NewOperation
		opts       []AppendOption
	}{
		"none":       {},
		"empty":      {operations: []NewOperation{{}}},
		"many":       {operations: slices.Repeat([]NewOperation{{Data: x}}, operationsMax+1)},
		"long":       {operations: []NewOperation{{Data: make([]byte, submissionBytesMax), Subject: "s"}}},
		"subject":    {operations: []NewOperation{{Data: x, Subject: "\xff"}}},
		"header":     {operations: []NewOperation{{Data: x, Headers: map[string]string{"a": "\xff"}}}},
		"condition":  {[]NewOperation{{Data: x}}, []AppendOption{IfUnchanged("", 0)}},
		"conditions": {[]NewOperation{{Data: x}}, slices.Repeat([]AppendOption{IfUnchanged("s", 0)}, conditionsMax+1)},
		"key":        {[]NewOperation{{Data: x}}, []AppendOption{WithIdempotencyKey("")}},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := client.AppendAll(t.Context(), test.operations, test.opts...)
			fails(t, err, ReasonInvalidOperation, NotAppended)
		})
	}
	equal(t, node.requests, 0)
	equal(t, must(client.Append(t.Context(), NewOperation{Data: make([]byte, submissionBytesMax)})).FirstIndex, 1)
}

func TestSequencesAreAcknowledgedUpToTheLowestPendingOne(t *testing.T) {
	var s session
	for s.room() > 0 {
		s.begin()
	}
	s.end(2)
	equal(t, s.room(), 0)
	s.end(1)
	equal(t, [3]uint64{s.acknowledged, s.begin(), s.begin()}, [3]uint64{2, sequencesMax + 1, sequencesMax + 2})
}
