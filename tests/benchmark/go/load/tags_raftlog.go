//go:build !any_sdk

package main

import (
	"context"

	raftlog "raftlog.io/sdk/go"
)

type taggedSDKStore struct{ client *raftlog.Client }

func connectTaggedSDK(members []string) (tagStore, error) {
	client, err := raftlog.New(members[0])
	return taggedSDKStore{client}, err
}

func (s taggedSDKStore) fill(ctx context.Context, count int, event func(int) taggedEvent) error {
	const batchEvents, calls = 1000, 8
	return fillInBatches(ctx, count, batchEvents, calls, event, s.append)
}

func (s taggedSDKStore) append(ctx context.Context, events []taggedEvent) error {
	_, err := s.client.AppendAll(ctx, operationsOf(events...))
	return err
}

func (s taggedSDKStore) command(ctx context.Context, tags []string, decide decider) error {
	var filter raftlog.Filter
	for _, tag := range tags {
		filter.Tags = append(filter.Tags, []string{tag})
	}
	return s.commandOn(ctx, filter, decide)
}

func (s taggedSDKStore) subjectCommand(ctx context.Context, subjects []string, decide decider) error {
	return s.commandOn(ctx, raftlog.Filter{Subjects: subjects}, decide)
}

func (s taggedSDKStore) commandOn(ctx context.Context, filter raftlog.Filter, decide decider) error {
	_, err := s.client.Command(ctx, filter, func(history []raftlog.Operation) ([]raftlog.NewOperation, error) {
		event, err := decide(eventsOf(history))
		return operationsOf(event), err
	})
	return err
}

func (s taggedSDKStore) readTag(ctx context.Context, tag string) ([]taggedEvent, error) {
	history, err := s.client.Read(ctx, raftlog.Selection{Tags: [][]string{{tag}}})
	return eventsOf(history.Operations), err
}

func (s taggedSDKStore) readSubject(ctx context.Context, subject string) ([]taggedEvent, error) {
	history, err := s.client.Read(ctx, raftlog.Selection{Subjects: []string{subject}})
	return eventsOf(history.Operations), err
}

func operationsOf(events ...taggedEvent) []raftlog.NewOperation {
	operations := make([]raftlog.NewOperation, len(events))
	for at, event := range events {
		operations[at] = raftlog.NewOperation{Subject: event.subject, Tags: event.tags, Data: event.data}
	}
	return operations
}

func eventsOf(operations []raftlog.Operation) []taggedEvent {
	events := make([]taggedEvent, len(operations))
	for at, operation := range operations {
		events[at] = taggedEvent{operation.Subject, operation.Tags, operation.Data}
	}
	return events
}
