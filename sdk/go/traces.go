package raftlog

import (
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"raftlog.io/sdk/go/internal/tags"
	"raftlog.io/sdk/go/raftlogv1"
)

const (
	traceParent     = "traceparent"
	traceState      = "tracestate"
	headersBytesMax = 4 << 10
)

// A Propagator is a TextMapPropagator of OpenTelemetry, and Carrier its TextMapCarrier. So this module needs no dependency on them.
type Propagator[Carrier any] interface {
	Inject(ctx context.Context, carrier Carrier)
	Extract(ctx context.Context, carrier Carrier) context.Context
}

// WithTraces lets traces pass through the log:
//
//	client, err := raftlog.New(addresses, raftlog.WithTraces(propagation.TraceContext{}))
//
// An append stores the W3C trace context of its caller in the headers traceparent and tracestate, and the context of a [Handler] has
// that of its operation. Nothing is added to an operation that has one of these headers or no room for them.
//
// WithTraces panics unless Carrier is an interface with no other methods than those of a TextMapCarrier.
func WithTraces[Carrier any](propagator Propagator[Carrier]) Option {
	if _, fits := any(traceHeaders{}).(Carrier); !fits {
		panic(fmt.Sprintf("raftlog.WithTraces: %v is no TextMapCarrier: pass a propagator of OpenTelemetry", reflect.TypeFor[Carrier]()))
	}
	return func(o *options) {
		o.traces = &traces{
			inject: func(ctx context.Context, h traceHeaders) { propagator.Inject(ctx, any(h).(Carrier)) },
			extract: func(ctx context.Context, h traceHeaders) context.Context {
				return propagator.Extract(ctx, any(h).(Carrier))
			},
		}
	}
}

type traces struct {
	inject  func(context.Context, traceHeaders)
	extract func(context.Context, traceHeaders) context.Context
}

// traceHeaders is a TextMapCarrier.
type traceHeaders map[string]string

func (h traceHeaders) Get(name string) string { return h[name] }
func (h traceHeaders) Set(name, value string) { h[name] = value }
func (h traceHeaders) Keys() []string         { return slices.Collect(maps.Keys(h)) }

// traceContextOf returns the context for the handler of an operation with these headers.
func (c *Client) traceContextOf(ctx context.Context, headers map[string]string) context.Context {
	if c.options.traces == nil {
		return ctx
	}
	return c.options.traces.extract(ctx, traceHeaders{traceParent: headers[traceParent], traceState: headers[traceState]})
}

// storeTraceContext adds as much of the context as fits to each operation that has none of its own.
func (c *Client) storeTraceContext(ctx context.Context, call *appendCall) {
	if c.options.traces == nil {
		return
	}
	current := traceHeaders{}
	c.options.traces.inject(ctx, current)
	if current[traceParent] == "" {
		return
	}
	targets := slices.DeleteFunc(slices.Clone(call.message.Operations), hasTraceContext)
	for _, name := range []string{traceParent, traceState} {
		value := current[name]
		size := len(name) + len(value)
		targets = slices.DeleteFunc(targets, func(o *raftlogv1.NewOperation) bool { return !hasRoom(o.Headers, size) })
		total := call.bytes + len(targets)*(size+partBytes)
		if !isPrintableASCII(value) || total > submissionBytesMax {
			return
		}
		call.bytes = total
		for _, operation := range targets {
			if operation.Headers == nil {
				operation.Headers = map[string]string{}
			}
			operation.Headers[name] = value
		}
	}
}

func hasTraceContext(operation *raftlogv1.NewOperation) bool {
	_, hasParent := operation.Headers[traceParent]
	_, hasState := operation.Headers[traceState]
	return hasParent || hasState
}

func hasRoom(headers map[string]string, size int) bool {
	count := 0
	for name, value := range headers {
		if name != tags.Header {
			count++
			size += len(name) + len(value)
		}
	}
	return count < headersMax && size <= headersBytesMax
}

func isPrintableASCII(value string) bool {
	return value != "" && !strings.ContainsFunc(value, func(r rune) bool { return r < ' ' || r > '~' })
}
