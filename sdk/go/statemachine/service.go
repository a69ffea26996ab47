package statemachine

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"raftlog.io/sdk/go/internal/text"
	"raftlog.io/sdk/go/raftlogv1"
)

// service is the gRPC service StateMachine.
type service struct {
	raftlogv1.UnimplementedStateMachineServer
	resultsMayDiffer bool

	// mu is held during each call of the machine.
	mu       sync.Mutex
	machine  Machine
	position Position
	// stream is the number of the only Apply stream whose operations are accepted.
	stream uint64
}

// wakeAt returns the earliest deadline in microseconds, or 0. It needs s.mu.
func (s *service) wakeAt() uint64 {
	waker, ok := s.machine.(Waker)
	if !ok {
		return 0
	}
	at := waker.WakeAt()
	if at.IsZero() {
		return 0
	}
	// Rounded up, so that the tick does not come too early.
	return uint64(max(microsOf(at.Add(time.Microsecond-1)), 1))
}

// microsOf is UnixMicro without its overflow.
func microsOf(at time.Time) int64 {
	switch seconds := at.Unix(); {
	case seconds < 0:
		return 0
	case seconds >= math.MaxInt64/1_000_000:
		return math.MaxInt64
	}
	return at.UnixMicro()
}

func (s *service) Query(_ context.Context, request *raftlogv1.StateMachineQueryRequest) (*raftlogv1.StateMachineQueryResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	result, err := s.machine.Query(request.GetQuery())
	switch {
	case errors.Is(err, ErrInvalidQuery):
		return nil, refusal(codes.InvalidArgument, raftlogv1.ErrorReason_INVALID_QUERY, err)
	case errors.Is(err, ErrNotFound):
		return nil, refusal(codes.OutOfRange, raftlogv1.ErrorReason_OUT_OF_RANGE, err)
	case errors.Is(err, ErrBusy):
		return nil, refusal(codes.ResourceExhausted, raftlogv1.ErrorReason_BACKPRESSURE, err)
	case err != nil:
		return nil, failed(err)
	}
	// The result may be a part of the state, and is sent while operations are applied.
	return &raftlogv1.StateMachineQueryResponse{Result: bytes.Clone(result), AppliedIndex: s.position.Index}, nil
}

func refusal(code codes.Code, reason raftlogv1.ErrorReason, cause error) error {
	answer, err := status.New(code, text.OneLine(cause.Error())).WithDetails(&errdetails.ErrorInfo{Domain: "raftlog.io", Reason: reason.String()})
	if err != nil {
		return failed(cause)
	}
	return answer.Err()
}

// violation is the answer to a message that violates the protocol.
func violation(format string, values ...any) error {
	return refusal(codes.InvalidArgument, raftlogv1.ErrorReason_INVALID_REQUEST, fmt.Errorf(format, values...))
}

// failed is the answer after an error of the machine.
func failed(err error) error {
	return status.Error(codes.Internal, text.OneLine(err.Error()))
}
