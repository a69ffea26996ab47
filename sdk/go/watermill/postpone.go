package watermill

import (
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	raftlog "raftlog.io/sdk/go"
)

// A handlingState travels in the context of a message, because Ack and Nack have no argument.
type handlingState struct {
	delivery raftlog.Delivery
	// requested is nil until [Postpone] is called.
	requested atomic.Pointer[error]
}

type handlingKey struct{}

// Postpone turns the Nack of a received message into a [raftlog.Postpone], which counts no attempt. Return its error from the handler of
// a router, or call Nack afterwards. The message needs the context that it came with, or one that is derived from it.
func Postpone(m *message.Message, delay time.Duration) error {
	err := raftlog.Postpone(delay)
	if state, ok := m.Context().Value(handlingKey{}).(*handlingState); ok {
		state.requested.Store(&err)
	}
	return err
}

// Postponements returns the number of times that a received message was postponed.
func Postponements(m *message.Message) int {
	if state, ok := m.Context().Value(handlingKey{}).(*handlingState); ok {
		return state.delivery.Postponements
	}
	return 0
}

// MarkDone says that the work for a received message is done, so that it does not come again if its context ends. An Ack alone counts only
// before that. After the end of the context, the subscriber waits one more second for this call.
func MarkDone(m *message.Message) {
	if state, ok := m.Context().Value(handlingKey{}).(*handlingState); ok {
		state.delivery.MarkDone()
	}
}

// nackError is the result of a handler whose message has no Ack.
func (s *handlingState) nackError() error {
	if requested := s.requested.Load(); requested != nil {
		return *requested
	}
	return errNacked
}
