package statemachine

import (
	"errors"
	"math"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"raftlog.io/sdk/go/raftlogv1"
)

// An alarmClock sets a timer for each operation, which emits an output.
type alarmClock map[string]int

func (c alarmClock) Apply(operation Operation, timers *Timers) []byte {
	c["operations"]++
	timers.Set(string(operation.Data), time.Microsecond)
	return []byte("set")
}

func (c alarmClock) Fire(key string, timers *Timers) {
	if err := timers.Emit("fired", []byte(key), map[string]string{"type": "t"}); err != nil {
		panic(err)
	}
}

func (c alarmClock) Query([]byte) ([]byte, error) { return nil, nil }

func TestOutputStaysInStateAndSnapshotsUntilTheLogHasIt(t *testing.T) {
	first := InMemory(alarmClock{})
	second := InMemory(alarmClock{})
	output := Operation{Submitter: "state-machine", Data: []byte("b"), Time: time.UnixMicro(3)}
	results, err := first.Apply(Batch{Operations: []Operation{
		{Data: []byte("b"), Time: time.UnixMicro(1)}, {Data: []byte("a"), Time: time.UnixMicro(2)}, output,
	}})
	if err != nil || len(results[2]) != 0 {
		t.Fatal(results, err)
	}
	var snapshot strings.Builder
	write, err := first.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	// The copy does not change, and an output of another version has its number.
	if _, err := first.Apply(Batch{Operations: []Operation{output, output}}); err != nil || first.(Emitter).LastOutput() != 3 {
		t.Fatal(first.(Emitter).LastOutput(), err)
	}
	const expected = `{"state":{"operations":2},"timers":[],` +
		`"outputs":{"appended":1,"queue":[{"subject":"fired","headers":{"type":"t"},"data":"YQ==","cause":"a@3#0"}]}}`
	if err := write(&snapshot); err != nil || snapshot.String() != expected {
		t.Fatal(snapshot.String(), err)
	}
	if err := second.Restore(Position{Index: 3, Cluster: 1}, strings.NewReader(expected)); err != nil {
		t.Fatal(err)
	}
	for after, count := range map[uint64]int{0: 0, 1: 1, 2: 0, math.MaxUint64: 0} {
		response, err := (&service{machine: second}).Outputs(t.Context(), &raftlogv1.StateMachineOutputsRequest{After: after})
		if err != nil || len(response.GetOutputs()) != count || (count > 0 && response.GetOutputs()[0].GetCause() != "a@3#0") {
			t.Error(after, response, err)
		}
	}
}

func TestTagsOfAnOutputAreSentStoredAndCompared(t *testing.T) {
	x := []byte("x")
	first := InMemory(alarmClock{}).(*memory[alarmClock])
	if err := first.timers.EmitOutput(Output{Data: x, Tags: []string{"b", "a", "b"}}); err != nil {
		t.Fatal(err)
	}
	var snapshot strings.Builder
	if err := must(first.Snapshot())(&snapshot); err != nil || !strings.Contains(snapshot.String(), `"tags":["a","b"]`) {
		t.Fatal(snapshot.String(), err)
	}
	for differing, logged := range [][]string{{"a", "b"}, {"a"}} {
		second := InMemory(alarmClock{})
		if err := second.Restore(Position{}, strings.NewReader(snapshot.String())); err != nil {
			t.Fatal(err)
		}
		sent := must((&service{machine: second}).Outputs(t.Context(), &raftlogv1.StateMachineOutputsRequest{})).GetOutputs()[0]
		must(second.Apply(Batch{Operations: []Operation{{Index: 1, Submitter: "state-machine", Data: x, Tags: logged}}}))
		if got := second.(OutputComparer).DifferingOutput(); sent.GetHeaders()["$tags"] != "a,b" || got != uint64(differing) {
			t.Error(logged, sent, got)
		}
	}
}

func TestTimerOfAScheduleThatFiresAgainAtAnotherTimeHasTheSameCause(t *testing.T) {
	for _, micros := range []int64{1, 50} {
		machine := InMemory(alarmClock{})
		fired := Operation{Data: []byte("emits"), Time: time.UnixMicro(micros), DerivedID: "a"}
		if _, err := machine.Apply(Batch{Operations: []Operation{fired, {Subject: "$tick", Time: time.UnixMicro(99)}}}); err != nil {
			t.Fatal(err)
		}
		if cause, err := machine.(OutputExplainer).OutputCause(1); cause != "emits@af63dc4c8601ec8c#0" {
			t.Error(cause, err)
		}
	}
}

func TestEmitKeepsEachLimitToTheByte(t *testing.T) {
	x := []byte("x")
	large := make([]byte, 1<<20)
	header := func(name, value string) Output { return Output{Headers: map[string]string{name: value}, Data: x} }
	many := func(count int) Output {
		output := header("0", "")
		for name := range count {
			output.Headers[strconv.Itoa(name)] = ""
		}
		return output
	}
	for at, pair := range [][2]Output{
		{{Subject: strings.Repeat("s", 256), Data: x}, {Subject: strings.Repeat("s", 257), Data: x}},
		{{Subject: "a$", Data: x}, {Subject: "$a", Data: x}},
		{{Subject: "\u00a0", Data: x}, {Subject: "\u009f", Data: x}},
		{{Subject: "\ufffd", Data: x}, {Subject: "\xff", Data: x}},
		{{Data: x}, {Subject: "a"}},
		{{Data: large}, {Subject: "a", Data: large}},
		{many(16), many(17)},
		{header("a", strings.Repeat("v", 4095)), header("a", strings.Repeat("v", 4096))},
		{header("a-1", ""), header("aAa", "")},
		{header("a", " "), header("a", "\n")},
		{{Tags: []string{"a"}, Data: x}, {Tags: []string{"a,b"}, Data: x}},
		{{Tags: []string{"a", "b", "a"}, Data: large[3:]}, {Tags: []string{"a", "b"}, Data: large[2:]}},
		{header("tags", "a"), header("$tags", "a")},
	} {
		emit := func(output Output) error { return new(Timers).EmitOutput(output) }
		if valid, invalid := emit(pair[0]), emit(pair[1]); valid != nil || !errors.Is(invalid, ErrInvalidOutput) {
			t.Error(at, valid, invalid)
		}
	}
	var timers Timers
	for range 64 {
		if err := timers.Emit("", large, nil); err != nil {
			t.Fatal(err)
		}
	}
	full := timers.Emit("", x, nil)
	timers.outputs.remove(Operation{})
	if again := timers.Emit("", large, nil); !errors.Is(full, ErrOutputsFull) || again != nil {
		t.Error(full, again)
	}
}

func TestInvalidOutputOfAnEmitterCanBeSentAndStaysInvalid(t *testing.T) {
	x := []byte("x")
	for at, output := range []*Output{
		{Subject: "\xff", Data: x},
		{Headers: map[string]string{"\xff": "a"}, Data: x},
		{Headers: map[string]string{"a": "\xff"}, Data: x},
		{Data: make([]byte, 9<<20)},
		{Tags: []string{"a,b"}, Data: x},
		{Headers: map[string]string{"$tags": "a"}, Data: x},
	} {
		machine := &memory[alarmClock]{}
		machine.timers.outputs.push(&queuedOutput{Output: *output})
		response := must((&service{machine: machine}).Outputs(t.Context(), &raftlogv1.StateMachineOutputsRequest{}))
		encoded, err := proto.Marshal(response)
		sent := response.GetOutputs()[0]
		arrived := Output{Subject: sent.GetSubject(), Headers: sent.GetHeaders(), Data: sent.GetData()}
		if err != nil || len(encoded) > 1<<20 || arrived.brokenRule() == "" || arrived.Headers["$tags"] != "" {
			t.Error(at, err, len(encoded))
		}
	}
}
