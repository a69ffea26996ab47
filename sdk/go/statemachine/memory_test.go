package statemachine

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"strings"
	"testing"
	"time"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func equal[T comparable](t *testing.T, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("got %v, want %v", got, want)
	}
}

// alarms understands "set KEY MICROSECONDS" and "cancel KEY". Each result lists the timers that have fired.
type alarms struct{ Fired string }

func (a *alarms) Apply(operation Operation, timers *Timers) []byte {
	var verb, key string
	var after time.Duration
	if fmt.Sscan(string(operation.Data), &verb, &key, &after); verb == "set" {
		timers.Set(key, after*time.Microsecond)
	} else {
		timers.Cancel(key)
	}
	return []byte(a.Fired)
}

func (a *alarms) Fire(key string, timers *Timers) {
	a.Fired += fmt.Sprint(key, "@", timers.Now().UnixMicro(), " ")
	switch key {
	case "again":
		timers.Set(key, -time.Hour)
	case "a":
		timers.Cancel("victim")
	}
}

func (a *alarms) Query(query []byte) ([]byte, error) {
	if len(query) > 0 {
		return nil, errors.New("there is only one query")
	}
	return []byte(a.Fired), nil
}

// feed applies operations at a time, and returns the last result.
func feed(machine Machine, micros int64, lines ...string) string {
	var batch Batch
	for _, line := range lines {
		operation := Operation{Data: []byte(line), Time: time.UnixMicro(micros)}
		if line == "tick" {
			operation.Subject = "$tick"
		}
		batch.Operations = append(batch.Operations, operation)
	}
	return string(must(machine.Apply(batch))[len(lines)-1])
}

func snapshotOf(machine Machine) string {
	var written bytes.Buffer
	must(0, must(machine.Snapshot())(&written))
	return written.String()
}

func TestTimersFireOnceInOrderBeforeTheOperationThatReachesThem(t *testing.T) {
	machine := InMemory(&alarms{})
	feed(machine, 100, "set b 10", "set a 10", "set victim 11", "set moved 1", "set moved 50", "set gone 2", "cancel gone", "cancel none", "set again 20")
	equal(t, machine.(Waker).WakeAt().UnixMicro(), 110)
	equal(t, feed(machine, 109, "look"), "")
	equal(t, feed(machine, 120, "look", "look"), "a@120 b@120 again@120 ")
	equal(t, machine.(Waker).WakeAt().UnixMicro(), 121)
	equal(t, feed(machine, 150, "tick"), "")
	equal(t, string(must(machine.Query(nil))), "a@120 b@120 again@120 again@150 moved@150 ")
	feed(machine, 150, "cancel again")
	equal(t, machine.(Waker).WakeAt().IsZero(), true)
}

func TestSnapshotIsACopyInTheFormatOfAllLanguages(t *testing.T) {
	machine := InMemory(&alarms{})
	equal(t, snapshotOf(machine), `{"state":{"Fired":""},"timers":[]}`)
	feed(machine, 1798326000000001, "set z 1", "set y 3", "set x 2")
	write := must(machine.Snapshot())
	feed(machine, 1798326000000002, "set y 9")
	var written bytes.Buffer
	must(0, write(&written))
	equal(t, written.String(), `{"state":{"Fired":""},"timers":[{"key":"z","at_micros":1798326000000002},`+
		`{"key":"x","at_micros":1798326000000003},{"key":"y","at_micros":1798326000000004}]}`)

	must(0, machine.Restore(Position{3, 1}, &written))
	before := snapshotOf(machine)
	for _, bad := range []string{"", "{}", `{"state":null,"timers":[]}`, `{"state":7,"timers":[]}`, `{"state":{},"timers":[null]}`, before + "x"} {
		if machine.Restore(Position{9, 1}, strings.NewReader(bad)) == nil {
			t.Errorf("restored %q", bad)
		}
	}
	equal(t, must(machine.Position()), Position{3, 1})
	equal(t, snapshotOf(machine), before)
	equal(t, feed(machine, 1798326000000003, "look"), "z@1798326000000003 x@1798326000000003 ")
}

type holder[T any] struct{ Value T }

func (holder[T]) Apply(Operation, *Timers) []byte { return nil }
func (holder[T]) Query([]byte) ([]byte, error)    { return nil, nil }

func TestStateThatASnapshotWouldLoseIsRefused(t *testing.T) {
	type hidden struct{ count int }
	type omitted struct {
		Seats map[string]int `json:"seats,omitempty"`
	}
	type configured struct {
		TTL time.Duration `json:"-"`
	}
	type fit struct {
		Named map[int]int `json:"omitempty,omitzero"`
		Count int         `json:",omitempty"`
		Unset configured
		When  time.Time
		Big   *big.Int
		Raw   json.RawMessage
		Next  map[int][]*fit
		Keys  map[uint8]map[time.Time]int
		cache func() `json:"-"`
	}
	must(InMemory(&holder[fit]{fit{cache: nil}}).Position())
	for want, machine := range map[string]Machine{
		"Value.count is not exported":         InMemory(&holder[[]hidden]{[]hidden{{count: 1}}}),
		"Value.Seats is a map with omitempty": InMemory(&holder[omitted]{}),
		"Value.TTL is not saved":              InMemory(&holder[[]*configured]{[]*configured{nil, {TTL: time.Second}}}),
		"use a concrete type":                 InMemory(&holder[map[string]any]{}),
		"use strings or integers":             InMemory(&holder[map[bool]int]{}),
		"pass a map or a pointer":             InMemory(holder[int]{}),
		"pass an empty value":                 InMemory((*alarms)(nil)),
	} {
		if _, err := machine.Position(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("expected %q: %v", want, err)
		}
	}
}

func TestSnapshotFailsRatherThanChangeAString(t *testing.T) {
	type texts struct {
		Map   map[string][]string
		Raw   json.RawMessage
		Bytes []byte
		Cache string `json:"-"`
	}
	state := &holder[texts]{}
	machine := InMemory(state)
	state.Value = texts{map[string][]string{`\ufffd`: {"\ufffd"}}, json.RawMessage(`"\ufffd"`), []byte("\xff"), "\xff"}
	must(machine.Snapshot())
	for _, invalid := range []map[string][]string{{"private\xff": nil}, {"private": {"a", "private\xff"}}} {
		state.Value = texts{Map: invalid}
		_, err := machine.Snapshot()
		if err == nil || !strings.Contains(err.Error(), "Value.Map has a string that is not UTF-8") || strings.Contains(err.Error(), "private") {
			t.Errorf("%q: %v", invalid, err)
		}
	}
}
