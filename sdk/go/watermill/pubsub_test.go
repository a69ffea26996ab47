//go:build linux

package watermill

import (
	"context"
	"flag"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/tests"

	raftlog "raftlog.io/sdk/go"
	"raftlog.io/sdk/go/internal/testcluster"
)

var reconnect = flag.Bool("reconnect", false, "also run TestReconnect, which kills the leader twice")

func TestPubSub(t *testing.T) {
	cluster := testcluster.New(t, 3)
	cluster.StartAll()
	client, err := raftlog.New(strings.Join(cluster.Addresses, ","), raftlog.WithTimeout(testcluster.Patience))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	inGroup := func(t *testing.T, group string) (message.Publisher, message.Subscriber) {
		// The suite calls Nack 300 times in a row. After a kill, the answer to a pull may be lost.
		settings := raftlog.ConsumerSettings{BackoffMax: time.Millisecond, LeaseTimeout: 10 * time.Second}
		subscriber := &Subscriber{Client: client, ConsumerGroup: group, Settings: settings}
		// It also leaves messages without an answer, for which each Close would wait.
		subscriber.Options = []raftlog.ConsumeOption{raftlog.WithDrain(time.Second)}
		t.Cleanup(func() { subscriber.Close() })
		return &Publisher{Client: client}, subscriber
	}
	features := tests.Features{ConsumerGroups: true, GuaranteedOrder: true, Persistent: true}
	if *reconnect {
		features.RestartServiceCommand = restartLeaderAtSignal(t, cluster)
	}
	tests.TestPubSub(t, features, func(t *testing.T) (message.Publisher, message.Subscriber) { return inGroup(t, "test") }, inGroup)

	t.Run("NewGroupReceivesOldMessages", func(t *testing.T) {
		var groups atomic.Int64
		features := tests.Features{NewSubscriberReceivesOldMessages: true}
		tests.TestNewSubscriberReceivesOldMessages(t, tests.TestContext{TestID: tests.NewTestID(), Features: features},
			func(t *testing.T) (message.Publisher, message.Subscriber) {
				return inGroup(t, "new"+strconv.FormatInt(groups.Add(1), 10))
			})
	})

	t.Run("AnAckAfterTheCancellationCountsOnlyWithMarkDone", func(t *testing.T) {
		publisher := &Publisher{Client: client}
		if err := publisher.Publish("late", message.NewMessage("1", nil), message.NewMessage("2", nil)); err != nil {
			t.Fatal(err)
		}
		for round, want := range []string{"1", "1", "2"} {
			subscriber := &Subscriber{Client: client, ConsumerGroup: "late", Options: []raftlog.ConsumeOption{raftlog.WithDrain(0)}}
			ctx, stop := context.WithCancel(t.Context())
			messages, err := subscriber.Subscribe(ctx, "late")
			if err != nil {
				t.Fatal(err)
			}
			m := <-messages
			if m.UUID != want {
				t.Errorf("round %d has got %s, want %s", round, m.UUID, want)
			}
			if round == 1 {
				MarkDone(m)
			}
			stop()
			<-m.Context().Done()
			m.Ack()
			subscriber.Close()
		}
	})

	t.Run("TagsSelectMessagesAndArriveWithThem", func(t *testing.T) {
		publisher := &Publisher{Client: client, Tags: func(m *message.Message) []string { return []string{"uuid:" + m.UUID, "all"} }}
		if err := publisher.Publish("tagged", message.NewMessage("1", nil), message.NewMessage("2", nil)); err != nil {
			t.Fatal(err)
		}
		subscriber := &Subscriber{Client: client, ConsumerGroup: "tags", Settings: raftlog.ConsumerSettings{Tags: [][]string{{"uuid:2"}}}}
		defer subscriber.Close()
		messages, err := subscriber.Subscribe(t.Context(), "tagged")
		if err != nil {
			t.Fatal(err)
		}
		m := <-messages
		m.Ack()
		if got := strings.Join(Tags(m), " "); got != "all uuid:2" || len(m.Metadata) > 0 {
			t.Errorf("got the tags %q and the metadata %v", got, m.Metadata)
		}
	})

	t.Run("AKeyHoldsUpNoOther", func(t *testing.T) {
		publisher := &Publisher{Client: client, Key: func(m *message.Message) string { return m.Metadata.Get("Key_of order") }}
		sent := map[string]*message.Message{}
		for _, uuid := range []string{"a1", "a2", "b1"} {
			sent[uuid] = message.NewMessage(uuid, nil)
			sent[uuid].Metadata = message.Metadata{"Key_of order": uuid[:1], "text": "ü\n&="}
			if err := publisher.Publish("Orders.v1", sent[uuid]); err != nil {
				t.Fatal(err)
			}
		}
		_, subscriber := inGroup(t, "keys")
		messages, err := subscriber.Subscribe(t.Context(), "Orders.v1")
		if err != nil {
			t.Fatal(err)
		}
		first := <-messages
		second := <-messages
		if first.UUID > second.UUID {
			first, second = second, first
		}
		first.Ack()
		third := <-messages
		second.Ack()
		third.Ack()
		for uuid, got := range map[string]*message.Message{"a1": first, "b1": second, "a2": third} {
			if !got.Equals(sent[uuid]) {
				t.Errorf("got %s with %v and %q, want %s", got.UUID, got.Metadata, got.Payload, uuid)
			}
		}
		if publisher.Publish("Orders.v1/a", sent["a1"]) == nil {
			t.Error("a topic with a slash was published into a queue of another topic")
		}
	})
}

// restartLeaderAtSignal returns a command that kills the leader and starts it again.
func restartLeaderAtSignal(t *testing.T, cluster *testcluster.Cluster) []string {
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, syscall.SIGUSR1)
	go func() {
		for range signals {
			leader := cluster.Leader()
			cluster.Kill(leader)
			cluster.Start(leader)
			t.Logf("restarted member %d", leader)
		}
	}()
	return []string{"kill", "-USR1", strconv.Itoa(os.Getpid())}
}
