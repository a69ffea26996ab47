package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"strconv"

	"github.com/nats-io/nats.go/jetstream"
)

// A jetStreamStore has all subjects in one stream.
type jetStreamStore struct {
	streams jetstream.JetStream
	stream  jetstream.Stream
}

func connectJetStream(members []string) (eventStore, error) {
	streams, err := eventually("JetStream to have a stream", members, natsLeader)
	if err != nil {
		return nil, err
	}
	stream, err := streams.Stream(context.Background(), streamName)
	return jetStreamStore{streams: streams, stream: stream}, err
}

// fill sends the next batch while the servers store the previous one.
func (s jetStreamStore) fill(_ context.Context, batches iter.Seq[[]subjectEvent]) error {
	var previous []jetstream.PubAckFuture
	for batch := range batches {
		var pending []jetstream.PubAckFuture
		for _, event := range batch {
			response, err := s.streams.PublishAsync(subjectPrefix+event.subject, event.data)
			if err != nil {
				return err
			}
			pending = append(pending, response)
		}
		if err := await(previous); err != nil {
			return err
		}
		previous = pending
	}
	return await(previous)
}

// load gets only the last event, in one request. It asks the leader, because a direct get may miss an acknowledged event.
func (s jetStreamStore) load(ctx context.Context, subject string) (loadedSubject, error) {
	message, err := s.stream.GetLastMsgForSubject(ctx, subjectPrefix+subject)
	if err != nil {
		return loadedSubject{}, err
	}
	// The other stores do not pay for a JSON parser either.
	_, rest, _ := bytes.Cut(message.Data, []byte(`"version":`))
	digits, _, _ := bytes.Cut(rest, []byte(","))
	version, err := strconv.Atoi(string(digits))
	if err != nil {
		return loadedSubject{}, fmt.Errorf("the last event of %s has no version: %w", subject, err)
	}
	loaded := loadedSubject{version: version - 1, position: message.Sequence}
	err = loaded.apply(subject, message.Data)
	return loaded, err
}

// replay gets all events, from an ordered consumer.
func (s jetStreamStore) replay(ctx context.Context, subject string) (loaded loadedSubject, err error) {
	consumer, err := s.stream.OrderedConsumer(ctx, jetstream.OrderedConsumerConfig{FilterSubjects: []string{subjectPrefix + subject}})
	if err != nil {
		return loaded, err
	}
	count := consumer.CachedInfo().NumPending
	messages, err := consumer.Messages(jetstream.PullMaxMessages(pulledAtATime))
	if err != nil {
		return loaded, err
	}
	defer messages.Stop()
	for range count {
		message, err := messages.Next(jetstream.NextContext(ctx))
		if err == nil {
			err = loaded.apply(subject, message.Data())
		}
		if err != nil {
			return loaded, err
		}
	}
	return loaded, nil
}

func (s jetStreamStore) appendIf(ctx context.Context, event subjectEvent, position uint64) error {
	_, err := s.streams.Publish(ctx, subjectPrefix+event.subject, event.data, jetstream.WithExpectLastSequencePerSubject(position))
	if rejection, isRejection := errors.AsType[*jetstream.APIError](err); isRejection && rejection.ErrorCode == jetstream.JSErrCodeStreamWrongLastSequence {
		return errSubjectChanged
	}
	return err
}
