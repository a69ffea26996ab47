package statemachine

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"raftlog.io/sdk/go/internal/tags"
	"raftlog.io/sdk/go/raftlogv1"
)

const (
	// The limits of an operation.
	operationBytesMax = 1 << 20
	subjectBytesMax   = 256
	headersMax        = 16
	headersBytesMax   = 4 << 10
	// queueBytesMax is the limit for data, subjects, tags and headers in a queue, as in the SDKs for Rust and Python.
	queueBytesMax = 64 << 20
	// An answer to Outputs ends at this number, or once it has this size.
	answerOutputsMax = 1024
	answerBytes      = 1 << 20
	// searchedMax bounds the search for an output of the log, as in the SDKs for Rust and Python.
	searchedMax = 256
)

// An Output is an operation that a state machine emits. The leader appends it exactly once, with the submitter "state-machine".
type Output struct {
	// Subject has at most 256 bytes without control characters, and does not begin with "$". It may be empty.
	Subject string `json:"subject"`
	// Headers are at most 16, with 4 KiB of names and values. Names consist of a-z, 0-9 and "-". Values have no control characters.
	Headers map[string]string `json:"headers,omitempty"`
	// Data are at least 1 byte, and at most 1 MiB together with subject, tags and headers.
	Data []byte `json:"data"`
	// Tags are at most 32, each with 1 to 128 bytes without commas and control characters.
	Tags []string `json:"tags,omitempty"`
}

// An Emitter is a [Machine] with outputs. It keeps them in a queue in its state and its snapshots, and numbers them from 1. For an
// operation that [Operation.IsOutput], it fires the deadlines that are due, removes the head of the queue, and does nothing else. If the
// queue is empty, that uses up the next number. Other machines are never given such an operation.
type Emitter interface {
	// LastOutput returns the number of the newest output, also if that has left the queue, or 0 before the first.
	LastOutput() uint64
	// QueuedOutput returns the output with this number, or nil if it is not in the queue. The machine must not change it later.
	QueuedOutput(number uint64) (*Output, error)
}

// An OutputComparer is an [Emitter] that compares each output of the log with the head of its queue. They differ after a change of the
// outputs for existing operations.
type OutputComparer interface {
	// DifferingOutput returns the index of the first operation that differed, or 0. The cluster reports it.
	DifferingOutput() uint64
}

// An OutputExplainer is an [Emitter] whose outputs keep their IDs if a restored cluster appends them again.
type OutputExplainer interface {
	// OutputCause returns what has caused the queued output with this number, such as [Operation.ID] or the key and deadline of a timer,
	// and a count. No other output with the same content may have this cause.
	OutputCause(number uint64) (string, error)
}

// Errors of [Timers.Emit].
var (
	ErrInvalidOutput = errors.New("the output is invalid")
	ErrOutputsFull   = errors.New("the queue of outputs would exceed 64 MiB: emit again once the leader has appended some")
)

// Emit emits an [Output]: the leader appends it to the log exactly once, after all earlier outputs, and consumers deliver it. It never
// comes back to [State.Apply]. The headers may be nil.
//
// The error wraps [ErrInvalidOutput] or [ErrOutputsFull]. Every member gets the same error, so a result may depend on it.
func (t *Timers) Emit(subject string, data []byte, headers map[string]string) error {
	return t.EmitOutput(Output{Subject: subject, Headers: headers, Data: data})
}

// EmitOutput is like [Timers.Emit], for an output that may have tags. It keeps no reference to the output.
func (t *Timers) EmitOutput(output Output) error {
	if rule := output.brokenRule(); rule != "" {
		return fmt.Errorf("%w: %s", ErrInvalidOutput, rule)
	}
	output = Output{Subject: output.Subject, Headers: maps.Clone(output.Headers), Data: bytes.Clone(output.Data), Tags: tags.Sorted(output.Tags)}
	if t.outputs.bytes+output.size() > queueBytesMax {
		return ErrOutputsFull
	}
	t.outputs.push(&queuedOutput{output, t.cause + "#" + strconv.Itoa(t.emitted)})
	t.emitted++
	return nil
}

func (o *Output) headerBytes() (sum int) {
	for name, value := range o.Headers {
		sum += len(name) + len(value)
	}
	return sum
}

func (o *Output) size() int {
	return len(o.Data) + len(o.Subject) + tags.Bytes(tags.Sorted(o.Tags)) + o.headerBytes()
}

// brokenRule is empty for a valid output. It does not depend on the order of the headers.
func (o *Output) brokenRule() string {
	if len(o.Subject) > subjectBytesMax || !isText(o.Subject) || strings.HasPrefix(o.Subject, "$") {
		return "a subject has at most 256 bytes and no control characters, and does not begin with '$'"
	}
	if len(o.Headers) > headersMax || o.headerBytes() > headersBytesMax {
		return "an operation has at most 16 headers, with at most 4 KiB of names and values"
	}
	for name, value := range o.Headers {
		if name == "" || strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789-") != "" || !isText(value) {
			return "the name of a header consists of a-z, 0-9 and '-', and its value has no control characters"
		}
	}
	if err := tags.Check(o.Tags); err != nil {
		return err.Error()
	}
	if len(o.Data) == 0 || o.size() > operationBytesMax {
		return "an operation has at least 1 byte of data, and at most 1 MiB with its subject, tags and headers"
	}
	return ""
}

func isText(s string) bool { return utf8.ValidString(s) && !strings.ContainsFunc(s, unicode.IsControl) }

// message keeps an invalid output invalid, but makes sure that gRPC can carry it. Otherwise it would hold up all later outputs.
func (o *Output) message() *raftlogv1.StateMachineOutput {
	// A tag with a comma, or a header with that name, would arrive as valid tags.
	if _, isForged := o.Headers[tags.Header]; isForged || tags.Check(o.Tags) != nil || o.size() > operationBytesMax {
		return &raftlogv1.StateMachineOutput{}
	}
	const control = "\x00"
	message := &raftlogv1.StateMachineOutput{Subject: strings.ToValidUTF8(o.Subject, control), Headers: map[string]string{}, Data: o.Data}
	for name, value := range o.Headers {
		message.Headers[strings.ToValidUTF8(name, control)] = strings.ToValidUTF8(value, control)
	}
	message.Headers = tags.WithHeaders(o.Tags, message.Headers)
	return message
}

type queuedOutput struct {
	Output
	// Cause is empty in the snapshots of earlier versions.
	Cause string `json:"cause,omitempty"`
}

// An outputQueue has the outputs that the state has not seen in the log yet. Its JSON is the same in the SDKs of all languages.
type outputQueue struct {
	// Appended is the number of outputs that have left the queue. Its head has the next number.
	Appended uint64          `json:"appended"`
	Queue    []*queuedOutput `json:"queue"`
	// bytes is the size of Queue.
	bytes int
	// Passed is the number of outputs at the front of Queue that the log has passed over.
	Passed int `json:"passed,omitempty"`
	// DifferingIndex is the first operation that was not the head of Queue.
	DifferingIndex uint64 `json:"differing_index,omitempty"`
}

func (q *outputQueue) last() uint64 { return q.Appended + uint64(len(q.Queue)) }

func (q *outputQueue) push(output *queuedOutput) {
	q.Queue = append(q.Queue, output)
	q.bytes += output.size()
}

// saved returns a copy for a snapshot.
func (q *outputQueue) saved() *outputQueue {
	saved := &outputQueue{Appended: q.Appended, Queue: append([]*queuedOutput{}, q.Queue...), Passed: q.Passed}
	if q.Passed > 0 {
		saved.DifferingIndex = q.DifferingIndex
	}
	return saved
}

// restored completes a queue from a snapshot. Its difference counts only while it has outputs that the log has passed over.
func (q *outputQueue) restored() outputQueue {
	restored := outputQueue{Appended: q.Appended, Passed: min(max(q.Passed, 0), len(q.Queue))}
	for _, output := range q.Queue {
		restored.push(output)
	}
	if restored.Passed > 0 && q.DifferingIndex > acceptedThrough() {
		restored.DifferingIndex = q.DifferingIndex
	}
	return restored
}

// remove takes an output of the log from the queue. It counts even if the queue is empty, so that later numbers are those of the log.
func (q *outputQueue) remove(logged Operation) {
	q.Appended++
	isHead := len(q.Queue) > 0 && q.Queue[0].equals(logged)
	if !isHead && q.DifferingIndex == 0 && logged.Index > acceptedThrough() {
		q.DifferingIndex = logged.Index
		slog.Warn("the log has another output than this version emits: change outputs only for new operations", "index", logged.Index)
	}
	if len(q.Queue) == 0 {
		return
	}
	at := 0
	if !isHead {
		at = q.counterpart(logged)
	}
	q.bytes -= q.Queue[at].size()
	q.Passed = max(at, q.Passed-1)
	if at == 0 {
		q.Queue[0] = nil
		q.Queue = q.Queue[1:]
	} else {
		q.Queue = slices.Delete(q.Queue, at, at+1)
	}
}

// acceptedThrough returns the last operation whose output may differ without a report. An invalid value accepts nothing.
func acceptedThrough() uint64 {
	index, err := strconv.ParseUint(os.Getenv("STATE_MACHINE_ACCEPT_OUTPUTS_THROUGH"), 10, 64)
	if err != nil {
		return 0
	}
	return index
}

// counterpart finds the place of an output of another version. If an added output were removed instead, the log would get this one again.
func (q *outputQueue) counterpart(logged Operation) int {
	searched := q.Queue[q.Passed:min(len(q.Queue), q.Passed+searchedMax)]
	if len(searched) == 0 {
		return 0
	}
	at := slices.IndexFunc(searched, func(o *queuedOutput) bool { return o.equals(logged) })
	if at < 0 {
		at = slices.IndexFunc(searched, func(o *queuedOutput) bool { return o.Subject == logged.Subject })
	}
	return q.Passed + max(at, 0)
}

func (o *Output) equals(logged Operation) bool {
	return o.Subject == logged.Subject && bytes.Equal(o.Data, logged.Data) && maps.Equal(o.Headers, logged.Headers) &&
		slices.Equal(o.Tags, logged.Tags)
}

// lastOutput needs s.mu.
func (s *service) lastOutput() uint64 {
	if emitter, ok := s.machine.(Emitter); ok {
		return emitter.LastOutput()
	}
	return 0
}

func (s *service) Outputs(_ context.Context, request *raftlogv1.StateMachineOutputsRequest) (*raftlogv1.StateMachineOutputsResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	emitter, ok := s.machine.(Emitter)
	response := &raftlogv1.StateMachineOutputsResponse{}
	for number, size := request.GetAfter()+1, 0; ok && len(response.Outputs) < answerOutputsMax && size < answerBytes; number++ {
		output, err := emitter.QueuedOutput(number)
		if err != nil {
			return nil, failed(err)
		} else if output == nil {
			break
		}
		size += output.size()
		message := output.message()
		if explainer, ok := s.machine.(OutputExplainer); ok {
			cause, err := explainer.OutputCause(number)
			if err != nil {
				return nil, failed(err)
			}
			message.Cause = validKey(cause)
		}
		response.Outputs = append(response.Outputs, message)
	}
	return response, nil
}
