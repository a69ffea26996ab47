//go:build !any_sdk

package main

import (
	"context"
	"fmt"
	"io"
	"iter"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/emptypb"
)

// The service and the fields of proto/v1/umadb.proto in the crate umadb-proto. They are too few to be worth generated code.
const (
	umaService = "/umadb.v1.DCB/"

	umaEventType, umaEventTags, umaEventData = 1, 2, 3
	umaSequencedEvent                        = 2
	umaQueryItems, umaItemTags               = 1, 2
	umaReadQuery                             = 1
	umaResponseEvents, umaResponseHead       = 1, 2
	umaAppendEvents, umaAppendCondition      = 1, 2
	umaConditionQuery, umaConditionAfter     = 1, 2
)

// An umaStore calls UmaDB over one connection of gRPC, as its own clients do.
type umaStore struct{ connection *grpc.ClientConn }

func connectUmaDB(members []string) (tagStore, error) {
	connection, err := grpc.NewClient(members[0], grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy())
	if err != nil {
		return nil, err
	}
	store := umaStore{connection}
	return eventually("UmaDB to answer", members, func(ctx context.Context, _ []string) (tagStore, error) {
		return store, store.call(ctx, "Head", nil)
	})
}

func (s umaStore) call(ctx context.Context, method string, request []byte) error {
	return s.connection.Invoke(ctx, umaService+method, encoded(request), &emptypb.Empty{})
}

func (s umaStore) fill(ctx context.Context, count int, event func(int) taggedEvent) error {
	// A commit copies each page of the index that it changes, so commits have to be large. Requests that wait share one.
	const batchEvents, calls = 10_000, 16
	return fillInBatches(ctx, count, batchEvents, calls, event, func(ctx context.Context, events []taggedEvent) error {
		return s.call(ctx, "Append", umaEvents(events...))
	})
}

func (s umaStore) command(ctx context.Context, tags []string, decide decider) error {
	var query []byte
	for _, tag := range tags {
		query = appendField(query, umaQueryItems, appendField(nil, umaItemTags, tag))
	}
	for range attemptsMax {
		events, head, err := s.read(ctx, query)
		if err != nil {
			return err
		}
		event, err := decide(events)
		if err != nil {
			return err
		}
		condition := protowire.AppendTag(appendField(nil, umaConditionQuery, query), umaConditionAfter, protowire.VarintType)
		err = s.call(ctx, "Append", appendField(umaEvents(event), umaAppendCondition, protowire.AppendVarint(condition, head)))
		// The details of UmaDB's errors are no google.rpc.Status, so gRPC for Go replaces their code.
		if err == nil || !strings.Contains(err.Error(), "integrity error: condition failed") {
			return err
		}
	}
	return fmt.Errorf("a command had %d conflicts", attemptsMax)
}

func (s umaStore) read(ctx context.Context, query []byte) (events []taggedEvent, head uint64, err error) {
	stream, err := s.connection.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, umaService+"Read")
	if err != nil {
		return nil, 0, err
	}
	// This also ends the request.
	for err = stream.SendMsg(encoded(appendField(nil, umaReadQuery, query))); err == nil; {
		var response emptypb.Empty
		if err = stream.RecvMsg(&response); err != nil {
			break
		}
		for field, value := range fields(response.ProtoReflect().GetUnknown()) {
			switch field {
			case umaResponseEvents:
				events = append(events, umaEventIn(value))
			case umaResponseHead:
				head, _ = protowire.ConsumeVarint(value)
			}
		}
	}
	if err != io.EOF {
		return nil, 0, err
	}
	return events, head, nil
}

// umaEvents returns the events of an AppendRequest. UmaDB has a field for the type, so that takes the place of its tag.
func umaEvents(events ...taggedEvent) (request []byte) {
	for _, event := range events {
		message := appendField(nil, umaEventType, "Enrolled")
		for _, tag := range event.tags {
			if tag != typeTag {
				message = appendField(message, umaEventTags, tag)
			}
		}
		request = appendField(request, umaAppendEvents, appendField(message, umaEventData, event.data))
	}
	return request
}

func umaEventIn(sequenced []byte) (event taggedEvent) {
	for field, message := range fields(sequenced) {
		if field != umaSequencedEvent {
			continue
		}
		for field, value := range fields(message) {
			switch field {
			case umaEventTags:
				event.tags = append(event.tags, string(value))
			case umaEventData:
				event.data = value
			}
		}
	}
	return event
}

// encoded returns a message that gRPC sends as these bytes.
func encoded(fields []byte) *emptypb.Empty {
	message := &emptypb.Empty{}
	message.ProtoReflect().SetUnknown(fields)
	return message
}

func appendField[T string | []byte](message []byte, field protowire.Number, value T) []byte {
	message = protowire.AppendTag(message, field, protowire.BytesType)
	return append(protowire.AppendVarint(message, uint64(len(value))), value...)
}

// fields yields the number and the value of each field. It ends at invalid bytes, which the checks of the events then notice.
func fields(message []byte) iter.Seq2[protowire.Number, []byte] {
	return func(yield func(protowire.Number, []byte) bool) {
		for rest := message; ; {
			field, kind, length := protowire.ConsumeField(rest)
			if length < 0 {
				return
			}
			value := rest[protowire.SizeTag(field):length]
			if kind == protowire.BytesType {
				value, _ = protowire.ConsumeBytes(value)
			}
			if rest = rest[length:]; !yield(field, value) {
				return
			}
		}
	}
}
