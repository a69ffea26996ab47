package main

import (
	"context"
	"errors"
	"strconv"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	etcd "go.etcd.io/etcd/client/v3"

	raftlog "raftlog.io/sdk/go"
)

// A writer returns when the cluster has acknowledged an operation.
type writer func(ctx context.Context, caller int, operation []byte) error

// Each system gets a single client with its default settings, which all goroutines share.
var systems = map[string]func(address string) (writer, error){
	"raftlog": func(address string) (writer, error) {
		client, err := raftlog.New(address)
		return func(ctx context.Context, _ int, operation []byte) error {
			_, err := client.Append(ctx, raftlog.NewOperation{Data: operation})
			return err
		}, err
	},
	"raftlog-results": func(address string) (writer, error) {
		client, err := raftlog.New(address)
		return func(ctx context.Context, _ int, operation []byte) error {
			receipt, err := client.Append(ctx, raftlog.NewOperation{Data: operation}, raftlog.WaitForResults())
			if err == nil && !receipt.Results[0].Available {
				return errors.New("an operation has no result: run the cluster with a state machine")
			}
			return err
		}, err
	},
	"etcd": func(address string) (writer, error) {
		client, err := etcd.New(etcd.Config{Endpoints: []string{address}})
		return func(ctx context.Context, caller int, operation []byte) error {
			_, err := client.Put(ctx, "benchmark/"+strconv.Itoa(caller), string(operation))
			return err
		}, err
	},
	"nats": func(address string) (writer, error) {
		connection, err := nats.Connect(address)
		if err != nil {
			return nil, err
		}
		streams, err := jetstream.New(connection)
		return func(ctx context.Context, _ int, operation []byte) error {
			_, err := streams.Publish(ctx, "benchmark.operations", operation)
			return err
		}, err
	},
}
