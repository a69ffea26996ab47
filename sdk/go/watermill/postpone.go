package watermill

import (
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	raftlog "raftlog.io/sdk/go"
)

// A postponingState travels in the context of a message, because Nack has no argument.
type postponingState struct {
	postponements int
	// requested is nil until [Postpone] is called.
	requested atomic.Pointer[error]
}

type postponingKey struct{}

// Postpone turns the Nack of a received message into a [raftlog.Postpone], which counts no attempt. Return its error from the handler of
// a router, or call Nack afterwards. The message needs the context that it came with, or one that is derived from it.
func Postpone(m *message.Message, delay time.Duration) error {
	err := raftlog.Postpone(delay)
	if state, ok := m.Context().Value(postponingKey{}).(*postponingState); ok {
		state.requested.Store(&err)
	}
	return err
}

// Postponements returns the number of times that a received message was postponed.
func Postponements(m *message.Message) int {
	if state, ok := m.Context().Value(postponingKey{}).(*postponingState); ok {
		return state.postponements
	}
	return 0
}

// nackError is the result of a handler whose message has no Ack.
func (s *postponingState) nackError() error {
	if requested := s.requested.Load(); requested != nil {
		return *requested
	}
	return errNacked
}
