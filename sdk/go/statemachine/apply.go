package statemachine

import (
	"errors"
	"io"
	"log/slog"
	"slices"
	"time"

	"raftlog.io/sdk/go/internal/text"
	"raftlog.io/sdk/go/raftlogv1"
)

const (
	// timersVersion is the first version of the protocol with deadlines.
	timersVersion = 2
	// outputsVersion is the first version of the protocol with outputs.
	outputsVersion = 3
	// receivedMax is the number of messages that are received while a batch is applied. They form the next batch.
	receivedMax = 4
	// resultsBytesMax is the approximate size of a message with results, each of which adds resultFixedBytes.
	resultsBytesMax  = 1 << 20
	resultFixedBytes = 8
)

// An applyStream is one call of Apply.
type applyStream struct {
	raftlogv1.StateMachine_ApplyServer
	service *service
	number  uint64
	version uint32
	// position is that of the state, in the cluster of the hello.
	position Position
}

// received is a message of operations, or why the stream ends.
type received struct {
	operations []*raftlogv1.AppliedOperation
	err        error
}

// An agenda is what a state reports with its position. Each number is 0 if there is none.
type agenda struct {
	// wakeAt is the earliest deadline in microseconds.
	wakeAt          uint64
	lastOutput      uint64
	differingOutput uint64
	droppedFields   []string
}

// applied is the outcome of a batch.
type applied struct {
	// count is the number of operations that were applied. results has as many elements, or none.
	count   int
	results [][]byte
	agenda  agenda
	// err is why the others were not applied.
	err error
}

func (s *service) Apply(call raftlogv1.StateMachine_ApplyServer) error {
	stream := &applyStream{StateMachine_ApplyServer: call, service: s}
	if err := stream.begin(); err != nil {
		return err
	}
	messages := make(chan received, receivedMax)
	go stream.receive(messages)
	for {
		operations, ended := stream.nextBatch(messages)
		if len(operations) > 0 {
			outcome := s.apply(stream, operations)
			if err := stream.report(outcome); err != nil || outcome.err != nil {
				return err
			}
		}
		if ended == io.EOF {
			return nil
		} else if ended != nil {
			return ended
		}
	}
}

// begin answers the hello. From then on, the batches of earlier streams are refused.
func (a *applyStream) begin() error {
	request, err := a.Recv()
	if err != nil && err != io.EOF {
		return err
	}
	hello := request.GetHello()
	if hello.GetProtocolVersion() == 0 || hello.GetClusterId() == 0 {
		return violation("the first message of Apply must be a hello with a protocol_version and a cluster_id")
	}
	a.version = min(hello.GetProtocolVersion(), outputsVersion)
	if _, ok := a.service.machine.(Emitter); !ok {
		// It would take outputs for commands.
		a.version = min(a.version, timersVersion)
	}
	position, agenda, err := a.service.begin(a)
	if err != nil {
		return failed(err)
	}
	a.position = Position{Index: position.Index, Cluster: hello.GetClusterId()}
	return a.Send(&raftlogv1.ApplyResponse{Message: &raftlogv1.ApplyResponse_Position{Position: &raftlogv1.ApplyPosition{
		ProtocolVersion:      a.version,
		AppliedIndex:         position.Index,
		ClusterId:            position.Cluster,
		ResultsMayDiffer:     a.service.resultsMayDiffer,
		WakeAtMicros:         agenda.wakeAt,
		LastOutput:           agenda.lastOutput,
		DroppedFields:        agenda.droppedFields,
		DifferingOutputIndex: agenda.differingOutput,
	}}})
}

func (s *service) begin(stream *applyStream) (position Position, _ agenda, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if position, err = s.machine.Position(); err != nil {
		return Position{}, agenda{}, err
	}
	s.stream++
	s.position = position
	stream.number = s.stream
	return position, s.agenda(stream.version), nil
}

// agenda returns what a stream of that version reports. It needs s.mu.
func (s *service) agenda(version uint32) (reported agenda) {
	if version >= timersVersion {
		reported.wakeAt = s.wakeAt()
	}
	if version >= outputsVersion {
		reported.lastOutput = s.lastOutput()
	}
	if comparer, ok := s.machine.(OutputComparer); ok {
		reported.differingOutput = comparer.DifferingOutput()
	}
	if inMemory, ok := s.machine.(interface{ droppedFields() []string }); ok {
		reported.droppedFields = inMemory.droppedFields()
	}
	return reported
}

// receive closes messages when the stream has ended.
func (a *applyStream) receive(messages chan<- received) {
	defer close(messages)
	for {
		request, err := a.Recv()
		if err == nil && request.GetOperations() == nil {
			err = violation("only operations may follow the hello on Apply")
		}
		select {
		case messages <- received{request.GetOperations().GetOperations(), err}:
		case <-a.Context().Done():
			return
		}
		if err != nil {
			return
		}
	}
}

// nextBatch waits for a message, and adds those that have arrived already. The stream ends after the batch if there is an error.
func (a *applyStream) nextBatch(messages <-chan received) (batch []Operation, ended error) {
	last := a.position.Index
	for taken := 0; taken == 0 || (taken <= receivedMax && len(messages) > 0); taken++ {
		message, ok := <-messages
		if !ok {
			return batch, io.EOF
		} else if message.err != nil {
			return batch, message.err
		}
		before := len(batch)
		batch = slices.Grow(batch, len(message.operations))
		for _, operation := range message.operations {
			if operation.GetIndex() == 0 || operation.GetIndex()-1 != last {
				return batch[:before], violation("operation %d does not follow operation %d", operation.GetIndex(), last)
			}
			last++
			batch = append(batch, Operation{
				Index:               operation.GetIndex(),
				Term:                operation.GetTerm(),
				Data:                operation.GetData(),
				Subject:             operation.GetSubject(),
				Headers:             operation.GetHeaders(),
				Time:                time.UnixMicro(int64(operation.GetTimeMicros())).UTC(),
				Submitter:           operation.GetSubmitter(),
				SubmissionContinues: operation.GetSubmissionContinues(),
				DerivedID:           operation.GetDerivedId(),
				Tags:                operation.GetTags(),
			})
		}
	}
	return batch, nil
}

// apply applies the operations, or else those before the one that fails, so that it does not delay them.
func (s *service) apply(stream *applyStream, operations []Operation) (outcome applied) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if stream.number != s.stream {
		return applied{err: errors.New("a newer Apply stream or a restore has replaced this stream")}
	}
	before := stream.position.Index
	for {
		count := len(operations)
		position := Position{Index: before + uint64(count), Cluster: stream.position.Cluster}
		results, err := s.machine.Apply(Batch{Operations: operations, Position: position})
		if err == nil {
			if len(results) != 0 && len(results) != count {
				slog.Error("the state machine must return a result for each operation, or none", "operations", count, "results", len(results))
				results = nil
			}
			s.position = position
			return applied{count: count, results: results, agenda: s.agenda(stream.version), err: outcome.err}
		}
		outcome.err = err
		at, ok := errors.AsType[*OperationError](err)
		if !ok || at.Index <= before+1 || at.Index > position.Index {
			return outcome
		}
		operations = operations[:at.Index-before-1]
	}
}

// report sends the results in messages of a bounded size, and then the failure, if any.
func (a *applyStream) report(outcome applied) error {
	last := a.position.Index + uint64(outcome.count)
	for rest := outcome.results; a.position.Index < last; {
		count := 0
		for bytes := 0; count < len(rest); count++ {
			if bytes += len(rest[count]) + resultFixedBytes; bytes > resultsBytesMax && count > 0 {
				break
			}
		}
		results := &raftlogv1.ApplyResults{Results: rest[:count], WakeAtMicros: outcome.agenda.wakeAt, LastOutput: outcome.agenda.lastOutput}
		results.DifferingOutputIndex = outcome.agenda.differingOutput
		rest = rest[count:]
		a.position.Index = last - uint64(len(rest))
		results.AppliedIndex = a.position.Index
		if err := a.Send(&raftlogv1.ApplyResponse{Message: &raftlogv1.ApplyResponse_Results{Results: results}}); err != nil {
			return err
		}
	}
	if outcome.err == nil {
		return nil
	}
	cause := outcome.err
	if at, ok := cause.(*OperationError); ok && at.Index == last+1 && at.Err != nil {
		cause = at.Err
	}
	failure := &raftlogv1.ApplyFailed{Index: last + 1, Message: text.OneLine(cause.Error())}
	return a.Send(&raftlogv1.ApplyResponse{Message: &raftlogv1.ApplyResponse_Failed{Failed: failure}})
}
