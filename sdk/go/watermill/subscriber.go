package watermill

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	raftlog "raftlog.io/sdk/go"
)

// cancelledWait is the time that a cancelled message gets for its Ack or Nack. The application may have dropped it.
const cancelledWait = time.Second

var (
	errNacked = errors.New("the handler has called Nack")
	notInName = regexp.MustCompile(`[^a-z0-9_]+`)
)

// A Subscriber gets the messages of its consumer group. All subscribers of a group share them. It is safe for concurrent use.
type Subscriber struct {
	// Client is required. Close leaves it open.
	Client *raftlog.Client
	// ConsumerGroup is required: up to 64 of a-z, 0-9, ".", "_" and "-", beginning with a letter or digit.
	ConsumerGroup string
	// Settings apply to the consumer of each topic, except Subjects and Prefixes. Start defaults to the first message that is kept.
	Settings raftlog.ConsumerSettings
	// Options apply to each subscription. Its end waits for the messages that were received: 10 seconds, or the time of [raftlog.WithDrain].
	Options []raftlog.ConsumeOption

	mu            sync.Mutex
	isClosed      bool
	stops         map[*context.CancelFunc]bool
	subscriptions sync.WaitGroup
}

// ConsumerName returns the name of the consumer for a topic, as `raftctl consumer` needs it. A hash keeps similar topics apart.
func (s *Subscriber) ConsumerName(topic string) string {
	readable := notInName.ReplaceAllString(strings.ToLower(topic), "-")
	hash := sha256.Sum256([]byte(s.ConsumerGroup + "/" + topic))
	return fmt.Sprintf("%s-%.48s-%x", s.ConsumerGroup, readable, hash[:6])
}

func (s *Subscriber) declare(ctx context.Context, topic string) error {
	if s.ConsumerGroup == "" {
		return errors.New("the subscriber has no ConsumerGroup: give the name of your service")
	}
	if err := checkTopic(topic); err != nil {
		return err
	}
	_, err := s.Client.DeclareConsumer(ctx, s.ConsumerName(topic), s.settings(topic))
	return err
}

func (s *Subscriber) settings(topic string) raftlog.ConsumerSettings {
	settings := s.Settings
	settings.Subjects = []string{topic}
	settings.Prefixes = []string{topic + "/"}
	if settings.Start == (raftlog.Start{}) {
		settings.Start = raftlog.StartFirst()
	}
	return settings
}

// SubscribeInitialize creates the consumer of a topic. Subscribe does that too.
func (s *Subscriber) SubscribeInitialize(topic string) error {
	return s.declare(context.Background(), topic)
}

// Subscribe returns the messages of a topic. The next message of a key comes after Ack, and the same comes again after Nack.
//
// The channel is closed when the context ends or the subscriber is closed. If the cluster refuses the subscription later, as after a
// deletion of its consumer, the channel is closed too, and the error goes to [slog.Default].
func (s *Subscriber) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	if err := s.declare(ctx, topic); err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.isClosed {
		return nil, ErrClosed
	}
	if s.stops == nil {
		s.stops = map[*context.CancelFunc]bool{}
	}
	ctx, stop := context.WithCancel(ctx)
	s.stops[&stop] = true
	messages := make(chan *message.Message)
	s.subscriptions.Go(func() {
		defer close(messages)
		defer stop()
		handler := func(handling context.Context, delivery raftlog.Delivery) error {
			return pass(ctx, handling, delivery, messages)
		}
		if err := s.Client.Consume(ctx, s.ConsumerName(topic), s.settings(topic), handler, s.Options...); err != nil {
			slog.Error("the subscription has ended", "topic", topic, "error", err)
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.stops, &stop)
	})
	return messages, nil
}

// pass sends a message to the application, and waits for Ack or Nack. During a drain, ctx outlasts the subscription.
func pass(subscription, ctx context.Context, delivery raftlog.Delivery, messages chan<- *message.Message) error {
	m, err := messageOf(delivery)
	if err != nil {
		return raftlog.Park(err)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	state := &handlingState{delivery: delivery}
	m.SetContext(context.WithValue(ctx, handlingKey{}, state))
	select {
	case messages <- m:
	case <-ctx.Done():
		return ctx.Err()
	case <-subscription.Done():
		return subscription.Err()
	}
	if !awaitAnswer(m, ctx.Done()) {
		late, stop := context.WithTimeout(context.Background(), cancelledWait)
		defer stop()
		awaitAnswer(m, late.Done())
	}
	select {
	case <-m.Acked():
		// A router also calls Ack for a handler that has given up with nil. The worker does not count that after a cancellation.
		return nil
	default:
		return state.nackError()
	}
}

// awaitAnswer reports whether Ack or Nack comes before the end.
func awaitAnswer(m *message.Message, end <-chan struct{}) bool {
	select {
	case <-m.Acked():
	case <-m.Nacked():
	case <-end:
		return false
	}
	return true
}

// Close ends all subscriptions, and waits until they have released the messages without an Ack.
func (s *Subscriber) Close() error {
	s.mu.Lock()
	s.isClosed = true
	for stop := range s.stops {
		(*stop)()
	}
	s.mu.Unlock()
	s.subscriptions.Wait()
	return nil
}
