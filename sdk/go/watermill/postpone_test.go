package watermill

import (
	"errors"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	raftlog "raftlog.io/sdk/go"
)

func TestNackAfterPostponeIsAPostponement(t *testing.T) {
	messages := make(chan *message.Message)
	result := make(chan error, 1)
	go func() { result <- pass(t.Context(), t.Context(), raftlog.Delivery{Postponements: 2}, messages) }()
	m := <-messages
	postponed := Postpone(m, time.Minute)
	m.Nack()
	if err := <-result; err != postponed || !errors.Is(err, raftlog.ErrPostponed) || Postponements(m) != 2 {
		t.Errorf("the handler returned %v after %d postponements", err, Postponements(m))
	}
}
