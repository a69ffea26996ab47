package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

const (
	streamName    = "benchmark"
	subjectPrefix = "benchmark."
	// As far ahead as a replicator executes.
	acknowledgementsPendingMax = 65_536
	publishedAtATime           = 256
	pulledAtATime              = 1024
)

// natsLeader creates a stream with a replica on every member, and connects to its leader once all replicas are current.
// The servers have the names nats1, nats2 and so on, in the order of members.
func natsLeader(ctx context.Context, members []string) (jetstream.JetStream, error) {
	first, err := natsConnect(members[0])
	if err != nil {
		return nil, err
	}
	defer first.Conn().Close()
	stream, err := first.CreateStream(ctx, jetstream.StreamConfig{
		Name:     streamName,
		Subjects: []string{subjectPrefix + "*"},
		Storage:  jetstream.FileStorage,
		Replicas: len(members),
	})
	if err != nil {
		return nil, err
	}
	if len(members) == 1 {
		return natsConnect(members[0])
	}
	info, err := stream.Info(ctx)
	if err != nil {
		return nil, err
	}
	if info.Cluster == nil || len(info.Cluster.Replicas)+1 < len(members) {
		return nil, errors.New("the stream lacks replicas")
	}
	for _, replica := range info.Cluster.Replicas {
		if !replica.Current {
			return nil, fmt.Errorf("the replica on %s is behind", replica.Name)
		}
	}
	return natsMember(members, info.Cluster.Leader)
}

func natsMember(members []string, leader string) (jetstream.JetStream, error) {
	for at, member := range members {
		if leader == "nats"+strconv.Itoa(at+1) {
			return natsConnect(member)
		}
	}
	return nil, errors.New("JetStream has no leader")
}

func natsConnect(address string) (jetstream.JetStream, error) {
	connection, err := nats.Connect(address)
	if err != nil {
		return nil, err
	}
	return jetstream.New(connection)
}

// consume times a durable pull consumer that only acknowledges each message of a backlog. It keeps no order.
func consume(members []string, operation []byte, count int) (result, error) {
	streams, err := eventually("JetStream to have a stream", members, natsLeader)
	if err != nil {
		return result{}, err
	}
	if err := publish(streams, operation, count); err != nil {
		return result{}, fmt.Errorf("cannot fill the stream: %w", err)
	}
	consumer, err := streams.CreateConsumer(context.Background(), streamName, jetstream.ConsumerConfig{
		Durable:       streamName,
		AckPolicy:     jetstream.AckExplicitPolicy,
		AckWait:       time.Hour,
		MaxAckPending: acknowledgementsPendingMax,
	})
	if err != nil {
		return result{}, err
	}
	// The consumer has a leader of its own, which sends the messages and takes the acknowledgements.
	if cluster := consumer.CachedInfo().Cluster; cluster != nil && len(members) > 1 {
		if streams, err = natsMember(members, cluster.Leader); err != nil {
			return result{}, err
		}
		if consumer, err = streams.Consumer(context.Background(), streamName, streamName); err != nil {
			return result{}, err
		}
	}
	began := time.Now()
	messages, err := consumer.Messages(jetstream.PullMaxMessages(pulledAtATime))
	if err != nil {
		return result{}, err
	}
	defer messages.Stop()
	for left := count; left > 0; left-- {
		message, err := messages.Next(jetstream.NextMaxWait(patience))
		switch {
		case err != nil:
		case left > 1:
			err = message.Ack()
		default:
			// Its answer follows all earlier acknowledgements.
			err = message.DoubleAck(context.Background())
		}
		if err != nil {
			return result{}, err
		}
	}
	return result{OperationsPerSecond: float64(count) / time.Since(began).Seconds()}, nil
}

func publish(streams jetstream.JetStream, operation []byte, count int) error {
	for first := 0; first < count; first += publishedAtATime {
		var pending []jetstream.PubAckFuture
		for number := first; number < min(first+publishedAtATime, count); number++ {
			answer, err := streams.PublishAsync(subjectPrefix+strconv.Itoa(number%*subjects), operation)
			if err != nil {
				return err
			}
			pending = append(pending, answer)
		}
		if err := await(pending); err != nil {
			return err
		}
	}
	return nil
}

// store publishes the lines of a file to a compressed stream of one server.
func store(members []string, path string) error {
	streams, err := eventually("JetStream to have a stream", members, compressedStream)
	if err != nil {
		return err
	}
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()
	var pending []jetstream.PubAckFuture
	lines := bufio.NewScanner(file)
	for lines.Scan() {
		subject, data, _ := strings.Cut(lines.Text(), " ")
		answer, err := streams.PublishAsync(subject, []byte(data))
		if err != nil {
			return err
		}
		pending = append(pending, answer)
		if len(pending) == publishedAtATime {
			if err := await(pending); err != nil {
				return err
			}
			pending = nil
		}
	}
	return errors.Join(lines.Err(), await(pending))
}

func compressedStream(ctx context.Context, members []string) (jetstream.JetStream, error) {
	streams, err := natsConnect(members[0])
	if err != nil {
		return nil, err
	}
	_, err = streams.CreateStream(ctx, jetstream.StreamConfig{
		Name:        streamName,
		Subjects:    []string{"orders.*"},
		Storage:     jetstream.FileStorage,
		Compression: jetstream.S2Compression,
	})
	return streams, err
}

func await(pending []jetstream.PubAckFuture) error {
	for _, answer := range pending {
		select {
		case <-answer.Ok():
		case err := <-answer.Err():
			return err
		case <-time.After(patience):
			return errors.New("a message was not acknowledged")
		}
	}
	return nil
}
