package statemachine_test

import (
	"fmt"
	"log"
	"time"

	"raftlog.io/sdk/go/statemachine"
)

// locks has the holder of each lock. The subject of an operation names the lock, and its data the holder.
type locks map[string][]byte

func (l locks) Apply(operation statemachine.Operation, timers *statemachine.Timers) []byte {
	if _, isHeld := l[operation.Subject]; !isHeld {
		l[operation.Subject] = operation.Data
		timers.Set(operation.Subject, 5*time.Second)
	}
	return l[operation.Subject]
}

func (l locks) Fire(lock string, _ *statemachine.Timers) { delete(l, lock) }

func (l locks) Query(lock []byte) ([]byte, error) { return l[string(lock)], nil }

// This runs under `raftctl demo --state-machine -- COMMAND`.
func ExampleRun() {
	if err := statemachine.Run(statemachine.InMemory(locks{})); err != nil {
		log.Fatal(err)
	}
}

// A unit test needs neither a cluster nor a clock.
func ExampleInMemory() {
	machine := statemachine.InMemory(locks{})
	start := time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)
	results, err := machine.Apply(statemachine.Batch{Operations: []statemachine.Operation{
		{Subject: "printer", Data: []byte("ada"), Time: start},
		{Subject: "printer", Data: []byte("bob"), Time: start.Add(4 * time.Second)},
		{Subject: "printer", Data: []byte("bob"), Time: start.Add(5 * time.Second)},
	}})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%s\n", results)
	// Output: [ada ada bob]
}
