//go:build linux

package raftlog

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"testing"
	"time"

	"raftlog.io/sdk/go/internal/testcluster"
)

func TestEventStoreThroughAFollower(t *testing.T) {
	t.Parallel()
	cluster := testcluster.New(t, 3)
	cluster.StartAll()
	leader := cluster.Leader()
	client := connect(t, cluster.Addresses[(leader+1)%3])
	ctx := t.Context()

	placed := NewOperation{Data: []byte("placed"), Subject: "orders/1", Headers: map[string]string{"type": "ü"}}
	first := must(client.AppendAll(ctx, []NewOperation{placed, {Data: []byte("other"), Subject: "stock/1"}}, IfUnchanged("orders/1", 0)))
	history := must(client.Read(ctx, Selection{Subjects: []string{"orders/1"}}))
	equal(t, summary(history.Operations), "1:placed")
	equal(t, history.SearchedThrough, 2)
	if read := history.Operations[0]; !maps.Equal(read.Headers, placed.Headers) || read.Time.IsZero() || read.Time != first.Time || !read.SubmissionContinues {
		t.Errorf("read %+v after %+v", read, first)
	}

	paid := NewOperation{Data: []byte("paid"), Subject: "orders/1"}
	unchanged := IfUnchanged("orders/1", history.SearchedThrough)
	equal(t, must(client.Append(ctx, paid, unchanged, WithIdempotencyKey("k"))).FirstIndex, 3)
	equal(t, must(client.Append(ctx, paid, unchanged, WithIdempotencyKey("k"))).FirstIndex, 3)
	_, err := client.Append(ctx, paid, unchanged)
	fails(t, err, ReasonConditionFailed, NotAppended)
	equal(t, *as[*ConditionFailedError](t, err), ConditionFailedError{Subject: "orders/1", Index: 3})
	_, err = client.Append(ctx, placed, WithIdempotencyKey("k"))
	equal(t, as[*KeyReusedError](t, err).Index, 3)
	_, err = client.Append(ctx, NewOperation{Data: []byte("x"), Subject: "$tick"})
	fails(t, err, ReasonInvalidOperation, NotAppended)

	for want, selection := range map[string]Selection{
		"1:placed 2:other 3:paid": {},
		"1:placed 3:paid":         {Prefixes: []string{"orders/"}},
		"3:paid":                  {Prefixes: []string{"orders/"}, Last: 1},
		"1:placed 2:other":        {Limit: 2},
		"2:other":                 {From: 2, To: 2},
		"":                        {Subjects: []string{"none"}},
	} {
		equal(t, summary(must(client.Read(ctx, selection)).Operations), want)
	}
	later := first.Time.Add(time.Nanosecond)
	equal(t, summary(must(client.Read(ctx, Selection{Since: later})).Operations), "3:paid")
	for next, err := range client.Watch(ctx, Selection{Since: later}) {
		equal(t, must(next, err).Index, 3)
		break
	}
	page := must(client.Subjects(ctx, SubjectQuery{Limit: 1, WithOperations: true}))
	equal(t, summary([]Operation{*page.Subjects[0].Operation}), "3:paid")
	equal(t, *page.Next, SubjectQuery{After: "orders/1", Limit: 1, To: 3, WithOperations: true})
	page = must(client.Subjects(ctx, SubjectQuery{Prefix: "stock/"}))
	equal(t, page.Subjects[0], ListedSubject{Subject: "stock/1", Index: 2, Time: first.Time})
	equal(t, page.Next, nil)
	answer := must(client.Query(ctx, []byte("last")))
	equal(t, fmt.Sprint(answer.Index, ":", string(answer.Result)), "3:paid")
	_, err = client.Query(ctx, []byte("nonsense"), AllowStale())
	fails(t, err, ReasonInvalidQuery, NotAppended)

	var token string
	for batch, err := range client.WatchBatches(ctx, Selection{}) {
		for _, earlier := range must(batch, err).Operations[:max(len(batch.Operations)-1, 0)] {
			for next, err := range client.Watch(ctx, Selection{ResumeToken: earlier.ResumeToken}) {
				equal(t, must(next, err).Index, earlier.Index+1)
				break
			}
		}
		if token = batch.ResumeToken; batch.SearchedThrough == 3 {
			break
		}
	}
	equal(t, len(must(client.Append(ctx, operation("later"), WaitForResults())).Results), 1)
	for next, err := range connect(t, cluster.Addresses[leader]).Watch(ctx, Selection{ResumeToken: token}) {
		equal(t, summary([]Operation{must(next, err)}), "4:later")
		break
	}
	testcluster.Eventually(t, "a connection to the leader", func() bool {
		must(client.Append(ctx, operation("x")))
		return client.nodes.current() == cluster.Addresses[cluster.Leader()]
	})
}

func TestAppendsAndWatchOutlastTheLeader(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(*testcluster.Cluster, int){"killed": (*testcluster.Cluster).Kill, "frozen": (*testcluster.Cluster).Freeze} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const callers = 32
			const each = 30
			cluster := testcluster.New(t, 3)
			cluster.StartAll()
			leader := cluster.Leader()
			client := connect(t, cluster.Addresses[leader]+","+strings.Join(cluster.Addresses, ","))
			ctx, cancel := context.WithTimeout(t.Context(), testcluster.Patience)
			var running sync.WaitGroup
			defer running.Wait()
			defer cancel()
			var acknowledged sync.Map
			for caller := range callers {
				running.Go(func() {
					for number := range each {
						if caller == 0 && number == each/3 {
							fault(cluster, leader)
						}
						data := fmt.Sprint(caller, "/", number)
						// No other caller uses the subject, so a repeat that the session missed would fail.
						receipt, err := client.Append(ctx, NewOperation{Data: []byte(data), Subject: data}, IfUnchanged(data, 0))
						if err != nil {
							t.Error(err)
							cancel()
							return
						}
						acknowledged.Store(receipt.FirstIndex, data)
					}
				})
			}
			var watched []Operation
			for next, err := range client.Watch(ctx, Selection{}) {
				if err != nil {
					t.Fatal(err)
				} else if watched = append(watched, next); len(watched) == callers*each {
					break
				}
			}
			running.Wait()
			for at, next := range watched {
				if data, _ := acknowledged.Load(uint64(at + 1)); data != string(next.Data) {
					t.Fatalf("operation %d is %s, and was acknowledged for %v", at+1, next.Data, data)
				}
			}
			if history, err := client.Read(ctx, Selection{Last: 1}); err != nil || history.SearchedThrough != callers*each {
				t.Errorf("the log ends at %d: %v", history.SearchedThrough, err)
			}
			client.Close()
			if _, err := client.Append(ctx, operation("x")); !errors.Is(err, ErrClosed) || OutcomeOf(err) != NotAppended {
				t.Errorf("after Close: %v", err)
			}
		})
	}
}

func TestConsumersAreManagedThroughAFollower(t *testing.T) {
	t.Parallel()
	cluster := testcluster.New(t, 3)
	cluster.StartAll()
	client := connect(t, cluster.Addresses[(cluster.Leader()+1)%3])
	ctx := t.Context()
	var last Receipt
	for _, subject := range []string{"a", "b", "c"} {
		last = must(client.Append(ctx, NewOperation{Subject: subject, Data: []byte("x")}))
	}
	settings := must(client.DeclareConsumer(ctx, "mailer", ConsumerSettings{Start: StartIndex(2), MaxAttempts: 1})).GetSettings()
	equal(t, settings.GetMaxAttempts(), 1)
	_, err := client.DeclareConsumer(ctx, "mailer", ConsumerSettings{LogOrder: true})
	fails(t, err, ReasonConsumerDiffers, NotAppended)
	_, err = client.GetConsumer(ctx, "\xff")
	fails(t, err, ReasonInvalidRequest, NotAppended)

	ended := make(chan error)
	go func() {
		ended <- client.Consume(ctx, "mailer", ConsumerSettings{}, func(context.Context, Delivery) error { return errors.New("no \xff") })
	}()
	parked := func(count uint32) {
		t.Helper()
		testcluster.Eventually(t, "parked queues", func() bool { return must(client.GetConsumer(ctx, "mailer")).GetStatus().GetParked() == count })
	}
	parked(2)
	queue := must(client.ListQueues(ctx, "mailer"))[0]
	equal(t, fmt.Sprint(queue.GetSubject(), queue.GetIndex(), queue.GetError()), "b2no ?")
	equal(t, len(must(client.ListFailingQueues(ctx, "mailer"))), 0)
	equal(t, must(client.DropOperations(ctx, "mailer", 2)), 1)
	equal(t, must(client.RetryQueues(ctx, "mailer", "c")), 1)
	parked(1)
	must(client.ResetConsumer(ctx, "mailer", StartFirst()))
	parked(3)
	equal(t, must(client.RetryAllQueues(ctx, "mailer")), 3)
	equal(t, must(client.ResetConsumer(ctx, "mailer", StartTime(last.Time.Add(time.Hour)))).GetStatus().GetPosition(), 3)
	equal(t, client.DeleteConsumer(ctx, "mailer"), nil)
	fails(t, <-ended, ReasonNoSuchConsumer, NotAppended)
	equal(t, len(must(client.ListConsumers(ctx))), 0)

	// Only a worker makes this client look for the leader.
	worker := connect(t, cluster.Addresses[(cluster.Leader()+1)%3])
	go func() {
		ended <- worker.Consume(ctx, "new", ConsumerSettings{Start: StartNew()}, func(context.Context, Delivery) error { return nil })
	}()
	testcluster.Eventually(t, "a connection to the leader", func() bool {
		must(client.Append(ctx, operation("x")))
		return worker.nodes.current() == cluster.Addresses[cluster.Leader()]
	})
	worker.Close()
	equal(t, errors.Is(<-ended, ErrClosed), true)
}
