package statemachine

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"reflect"
	"slices"
	"time"
)

// A State is the logic and the data of a state machine in memory, see [InMemory]. Its methods are called one at a time, so they need no
// locks. A panic ends the process, and after a restart the replicator rebuilds the state.
type State interface {
	// Apply changes the state, and returns the result for the client: up to 64 KiB. It gets neither ticks nor outputs.
	Apply(operation Operation, timers *Timers) []byte
	// Query reads the state, and returns up to 64 KiB. An error counts as [ErrInvalidQuery] unless it wraps [ErrNotFound] or [ErrBusy].
	Query(query []byte) ([]byte, error)
}

// A Firer is a [State] that sets [Timers].
type Firer interface {
	// Fire handles a timer that is due, and has been removed. It may change the state, and set and cancel timers.
	Fire(key string, timers *Timers)
}

// InMemory returns a [Machine] that starts with this state, and keeps timers, outputs, snapshots and the position itself. After a start, the
// replicator rebuilds it from a snapshot and the log.
//
// Snapshots use [encoding/json], and are restored into the zero value of S. So all of the state has to survive that:
//   - S is a map or a pointer, and its fields are exported and have concrete types. No map has the option omitempty, and fields with
//     the tag `json:"-"` begin as zero. Otherwise the machine refuses to start.
//   - Strings are valid UTF-8, or snapshots fail. Check the data of clients with [unicode/utf8.Valid], or keep it as []byte.
//   - Numbers are not NaN or infinite, and no two pointers, maps or slices share their target.
//
// A restore drops the values of fields that S no longer has, and reports them: see [DropAccepter].
func InMemory[S State](initial S) Machine {
	_, canFire := any(initial).(Firer)
	return &memory[S]{state: initial, timers: Timers{canFire: canFire}, unfit: checkState(reflect.TypeFor[S](), reflect.ValueOf(initial))}
}

type memory[S State] struct {
	state    S
	timers   Timers
	position Position
	// unfit is why a snapshot would not restore the state.
	unfit error
	// dropped are the fields whose values this state has lost in restores.
	dropped []string
}

// memorySnapshot has the same JSON in the SDKs of all languages.
type memorySnapshot struct {
	State json.RawMessage `json:"state"`
	// Timers are in the order of firing.
	Timers []*timer `json:"timers"`
	// Outputs are absent until the first output.
	Outputs *outputQueue `json:"outputs,omitempty"`
	// Dropped keeps a loss known after the next restore.
	Dropped []string `json:"dropped,omitempty"`
}

func (m *memory[S]) Position() (Position, error) { return m.position, m.unfit }

func (m *memory[S]) Apply(batch Batch) ([][]byte, error) {
	results := make([][]byte, len(batch.Operations))
	for at, operation := range batch.Operations {
		m.timers.now = operation.Time
		for key, isDue := m.timers.takeDue(); isDue; key, isDue = m.timers.takeDue() {
			any(m.state).(Firer).Fire(key, &m.timers)
		}
		if operation.IsOutput() {
			m.timers.outputs.remove(operation)
		} else if !operation.IsTick() {
			// The result may be a part of the state, which the next operation changes.
			m.timers.beginOperation(operation)
			results[at] = bytes.Clone(m.state.Apply(operation, &m.timers))
		}
	}
	m.position = batch.Position
	return results, nil
}

func (m *memory[S]) WakeAt() time.Time {
	if len(m.timers.queue) == 0 {
		return time.Time{}
	}
	return time.UnixMicro(int64(min(m.timers.queue[0].AtMicros, math.MaxInt64)))
}

func (m *memory[S]) LastOutput() uint64 { return m.timers.outputs.last() }

func (m *memory[S]) DifferingOutput() uint64 { return m.timers.outputs.DifferingIndex }

func (m *memory[S]) droppedFields() []string { return m.dropped }

func (m *memory[S]) QueuedOutput(number uint64) (*Output, error) {
	outputs := &m.timers.outputs
	if number <= outputs.Appended || number > outputs.last() {
		return nil, nil
	}
	return &outputs.Queue[number-outputs.Appended-1].Output, nil
}

func (m *memory[S]) OutputCause(number uint64) (string, error) {
	if output, err := m.QueuedOutput(number); output == nil {
		return "", err
	}
	return m.timers.outputs.Queue[number-m.timers.outputs.Appended-1].Cause, nil
}

func (m *memory[S]) Query(query []byte) ([]byte, error) {
	result, err := m.state.Query(query)
	if err != nil && !errors.Is(err, ErrInvalidQuery) && !errors.Is(err, ErrNotFound) && !errors.Is(err, ErrBusy) {
		err = fmt.Errorf("%w: %w", ErrInvalidQuery, err)
	}
	return result, err
}

func (m *memory[S]) Snapshot() (func(io.Writer) error, error) {
	state, err := json.Marshal(m.state)
	if err != nil {
		return nil, fmt.Errorf("cannot convert the state to JSON: %w", err)
	}
	if err := checkStrings(reflect.ValueOf(m.state), state); err != nil {
		return nil, fmt.Errorf("a snapshot would not restore the state: %w", err)
	}
	timers := make([]*timer, len(m.timers.queue))
	for at, original := range m.timers.queue {
		copied := *original
		timers[at] = &copied
	}
	var outputs *outputQueue
	if m.LastOutput() > 0 {
		outputs = m.timers.outputs.saved()
	}
	dropped := m.dropped
	return func(w io.Writer) error {
		slices.SortFunc(timers, firingOrder)
		data, err := json.Marshal(memorySnapshot{state, timers, outputs, dropped})
		if err == nil {
			_, err = w.Write(data)
		}
		return err
	}, nil
}

func (m *memory[S]) Restore(position Position, r io.Reader) error {
	data, err := io.ReadAll(r)
	if err != nil {
		return err
	}
	var snapshot memorySnapshot
	if err := json.Unmarshal(data, &snapshot); err != nil {
		return fmt.Errorf("the snapshot is not one of a state in memory: %w", err)
	}
	if snapshot.State == nil || snapshot.Timers == nil || slices.ContainsFunc(snapshot.Timers, func(t *timer) bool { return t == nil || t.AtMicros == 0 }) {
		return errors.New("the snapshot is not one of a state in memory: it needs a state, and timers with deadlines")
	}
	outputs := cmp.Or(snapshot.Outputs, &outputQueue{})
	if slices.Contains(outputs.Queue, nil) {
		return errors.New("the snapshot is not one of a state in memory: an output is null")
	}
	var state S
	if err := json.Unmarshal(snapshot.State, &state); err != nil {
		return fmt.Errorf("the snapshot is not one of a %T: %w", state, err)
	}
	if reflect.ValueOf(state).IsNil() {
		return fmt.Errorf("the snapshot is not one of a %T: its state is null", state)
	}
	if len(snapshot.Timers) > 0 && !m.timers.canFire {
		return fmt.Errorf("the snapshot has timers, but %T has no method Fire", state)
	}
	// If this fails, so does the next snapshot, which reports it.
	if restored, err := json.Marshal(state); err == nil {
		snapshot.Dropped = append(snapshot.Dropped, droppedFields(snapshot.State, restored)...)
	}
	if m.dropped = unaccepted(snapshot.Dropped, state); len(m.dropped) > 0 {
		slog.Warn("the state has dropped stored values: read these fields again, or list them in the method AcceptDropped", "fields", m.dropped)
	}
	m.state = state
	m.position = position
	m.timers = Timers{canFire: m.timers.canFire}
	for _, timer := range snapshot.Timers {
		m.timers.set(timer.Key, timer.AtMicros, timer.Origin)
	}
	m.timers.outputs = outputs.restored()
	return nil
}
