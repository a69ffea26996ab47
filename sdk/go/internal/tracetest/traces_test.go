// Package tracetest tests traces with the SDK of OpenTelemetry. It is a module of its own, so that applications do not depend on that.
package tracetest

import (
	"context"
	"fmt"
	"maps"
	"reflect"
	"strings"
	"testing"
	"time"

	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/sdk/trace"

	raftlog "raftlog.io/sdk/go"
	"raftlog.io/sdk/go/raftlogtest"
)

type headers = map[string]string

const parent = "00-aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa-bbbbbbbbbbbbbbbb-01"

var (
	tracer     = trace.NewTracerProvider().Tracer("test")
	propagator = propagation.NewCompositeTextMapPropagator(propagation.TraceContext{}, propagation.Baggage{})
	whole      = headers{"traceparent": parent, "tracestate": "shop=1"}
	incoming   = propagator.Extract(context.Background(), propagation.MapCarrier{"traceparent": parent, "tracestate": "shop=1", "baggage": "user=ann"})
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func equal[T any](t *testing.T, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func start(t *testing.T, traces raftlog.Option) (traced, plain *raftlog.Client) {
	server := raftlogtest.Start(t)
	traced = must(raftlog.New(server.Address, raftlog.WithTimeout(time.Minute), traces))
	t.Cleanup(func() { _ = traced.Close() })
	return traced, server.Client
}

func operation(subject string, given headers) raftlog.NewOperation {
	return raftlog.NewOperation{Data: []byte("x"), Subject: subject, Headers: given}
}

func stored(client *raftlog.Client, receipt raftlog.Receipt) headers {
	return must(client.Read(context.Background(), raftlog.Selection{From: receipt.FirstIndex})).Operations[0].Headers
}

func many(count int) headers {
	all := headers{}
	for number := range count {
		all[fmt.Sprint("h", number)] = "x"
	}
	return all
}

func TestAnAppendStoresWhatFits(t *testing.T) {
	client, _ := start(t, raftlog.WithTraces(propagator))
	for _, c := range []struct{ given, added headers }{
		{headers{"type": "paid"}, whole},
		{headers{"traceparent": "mine"}, nil},
		{headers{"long": strings.Repeat("ü", 2046)}, nil},
		{many(31), headers{"traceparent": parent}},
		{many(32), nil},
	} {
		want := maps.Clone(c.given)
		receipt := must(client.Append(incoming, operation("a", c.given)))
		equal(t, c.given, want)
		maps.Copy(want, c.added)
		equal(t, stored(client, receipt), want)
	}
	equal(t, stored(client, must(client.Append(incoming, raftlog.NewOperation{Data: make([]byte, 1<<20)}))), nil)
}

func TestAKeyIsRepeatedFromAnotherSpan(t *testing.T) {
	client, _ := start(t, raftlog.WithTraces(propagator))
	key := raftlog.WithIdempotencyKey("key")
	first := must(client.Append(incoming, operation("a", nil), key))
	retry, _ := tracer.Start(incoming, "retry")
	equal(t, must(client.Append(retry, operation("a", nil), key)).FirstIndex, first.FirstIndex)
	equal(t, stored(client, first), whole)
}

func TestEachHandlerContinuesTheTraceOfItsOperation(t *testing.T) {
	client, plain := start(t, raftlog.WithTraces(propagation.TraceContext{}))
	ctx, checkout := tracer.Start(incoming, "checkout")
	must(client.Append(ctx, operation("in", nil)))
	must(plain.Append(ctx, operation("in", nil)))
	last := must(client.Append(ctx, operation("in", headers{"traceparent": "broken"})))

	working, stop := context.WithCancel(t.Context())
	defer stop()
	var parents [][8]byte
	settings := raftlog.ConsumerSettings{Start: raftlog.StartFirst(), Subjects: []string{"in"}}
	err := client.Consume(working, "shipping", settings, func(ctx context.Context, delivery raftlog.Delivery) error {
		ctx, span := tracer.Start(ctx, "ship")
		parents = append(parents, span.(trace.ReadOnlySpan).Parent().SpanID())
		want := propagation.MapCarrier{}
		propagator.Inject(ctx, want)
		equal(t, stored(client, must(client.Append(ctx, operation("out", nil)))), headers(want))
		if delivery.Index == last.FirstIndex {
			stop()
		}
		return nil
	})
	equal(t, err, nil)
	equal(t, parents, [][8]byte{checkout.SpanContext().SpanID(), {}, {}})
}
