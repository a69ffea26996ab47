package watermill

import "github.com/ThreeDotsLabs/watermill/message"

// Tags returns the tags of a received message, in byte order. The message needs the context that it came with, or one that is derived from it.
func Tags(m *message.Message) []string {
	if state, ok := m.Context().Value(handlingKey{}).(*handlingState); ok {
		return state.delivery.Tags
	}
	return nil
}
