// Machine is a trivial state machine for benchmarks: it counts operations, and the count is the result.
package main

import (
	"log"
	"strconv"

	"raftlog.io/sdk/go/statemachine"
)

type counter struct{ Count uint64 }

func (c *counter) Apply(statemachine.Operation, *statemachine.Timers) []byte {
	c.Count++
	return strconv.AppendUint(nil, c.Count, 10)
}

func (c *counter) Query([]byte) ([]byte, error) {
	return strconv.AppendUint(nil, c.Count, 10), nil
}

func main() {
	if err := statemachine.Run(statemachine.InMemory(&counter{})); err != nil {
		log.Fatal(err)
	}
}
