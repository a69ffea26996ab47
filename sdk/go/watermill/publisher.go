// Package watermill is a Pub/Sub of Watermill (watermill.io) on the Raft Log Replicator.
//
// A topic is a subject, and a consumer group has a consumer for each topic. Messages with a key have the subject TOPIC/KEY, so that each
// key is a queue of its own.
package watermill

import (
	"errors"
	"fmt"
	"net/url"
	"strings"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill/message"

	raftlog "raftlog.io/sdk/go"
)

// Names of headers allow fewer characters than the keys of metadata, so one header has all metadata, encoded like the query of a URL.
const (
	uuidHeader     = "watermill-uuid"
	metadataHeader = "watermill-metadata"
	// An operation has at least one byte, and a payload may have none.
	emptyHeader = "watermill-empty"
)

// ErrClosed is the error of calls after Close.
var ErrClosed = errors.New("the publisher or subscriber is closed")

// A Publisher appends messages to the log. It is safe for concurrent use.
type Publisher struct {
	// Client is required. Close leaves it open.
	Client *raftlog.Client
	// Key, if set, selects the queue of a message within its topic. The messages of one key stay in order, and hold up no others.
	Key func(*message.Message) string
	// Tags, if set, returns the tags of a message. A subscriber selects by them with [raftlog.ConsumerSettings.Tags].
	Tags func(*message.Message) []string

	isClosed atomic.Bool
}

// Publish appends the messages one after the other, each with its context. It returns when they are committed, or at the first error.
func (p *Publisher) Publish(topic string, messages ...*message.Message) error {
	if p.isClosed.Load() {
		return ErrClosed
	}
	if err := checkTopic(topic); err != nil {
		return err
	}
	for _, m := range messages {
		operation := operationOf(topic, m)
		if p.Key != nil {
			operation.Subject += "/" + p.Key(m)
		}
		if p.Tags != nil {
			operation.Tags = p.Tags(m)
		}
		if _, err := p.Client.Append(m.Context(), operation); err != nil {
			return err
		}
	}
	return nil
}

// Close makes later calls fail. No message waits to be sent.
func (p *Publisher) Close() error {
	p.isClosed.Store(true)
	return nil
}

func checkTopic(topic string) error {
	if topic == "" || strings.Contains(topic, "/") {
		return fmt.Errorf("the topic %q is empty or has a slash, which separates topic and key: use another name", topic)
	}
	return nil
}

func operationOf(topic string, m *message.Message) raftlog.NewOperation {
	operation := raftlog.NewOperation{Subject: topic, Data: m.Payload, Headers: map[string]string{uuidHeader: m.UUID}}
	metadata := url.Values{}
	for key, value := range m.Metadata {
		metadata.Set(key, value)
	}
	if len(metadata) > 0 {
		operation.Headers[metadataHeader] = metadata.Encode()
	}
	if len(m.Payload) == 0 {
		operation.Data = []byte("null")
		operation.Headers[emptyHeader] = "true"
	}
	return operation
}

// messageOf also takes operations of other clients. Their ID becomes the UUID, and their headers become the metadata.
func messageOf(delivery raftlog.Delivery) (*message.Message, error) {
	m := message.NewMessage(delivery.ID(), delivery.Data)
	for name, value := range delivery.Headers {
		switch name {
		case uuidHeader:
			m.UUID = value
		case emptyHeader:
			m.Payload = nil
		case metadataHeader:
			metadata, err := url.ParseQuery(value)
			if err != nil {
				return nil, fmt.Errorf("the header %s is invalid: %w", metadataHeader, err)
			}
			for key := range metadata {
				m.Metadata.Set(key, metadata.Get(key))
			}
		default:
			m.Metadata.Set(name, value)
		}
	}
	return m, nil
}
