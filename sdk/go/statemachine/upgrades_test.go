package statemachine

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"
)

func TestUpgradeCasesOfAllSDKs(t *testing.T) {
	var cases struct {
		Restores []struct {
			Name             string
			Stored, Restored json.RawMessage
			Dropped          []string
		}
		Outputs []struct {
			Name                  string
			Emitted, Logged, Left []string
			Differing             uint64
		}
	}
	must(0, json.Unmarshal(must(os.ReadFile("../../upgrades.json")), &cases))
	for _, it := range cases.Restores {
		equal(t, fmt.Sprint(it.Name, unaccepted(droppedFields(it.Stored, it.Restored), nil)), fmt.Sprint(it.Name, it.Dropped))
	}
	for _, it := range cases.Outputs {
		var queue outputQueue
		for _, text := range it.Emitted {
			subject, data, _ := strings.Cut(text, "=")
			queue.push(&queuedOutput{Subject: subject, Data: []byte(data)})
		}
		for at, text := range it.Logged {
			subject, data, _ := strings.Cut(text, "=")
			queue.remove(Operation{Index: uint64(at + 1), Subject: subject, Data: []byte(data)})
		}
		var left []string
		for _, output := range queue.Queue {
			left = append(left, output.Subject+"="+string(output.Data))
		}
		equal(t, fmt.Sprint(it.Name, left, queue.DifferingIndex), fmt.Sprint(it.Name, it.Left, it.Differing))
	}
}

func TestOnlyLaterOutputsThanTheAcceptedAreReported(t *testing.T) {
	t.Setenv("STATE_MACHINE_ACCEPT_OUTPUTS_THROUGH", "1")
	machine := InMemory(&alarms{})
	must(machine.Apply(Batch{Operations: []Operation{{Index: 1, Submitter: "state-machine"}, {Index: 2, Submitter: "state-machine"}}}))
	equal(t, (&service{machine: machine}).agenda(outputsVersion).differingOutput, 2)
}

type acceptingAlarms struct{ alarms }

func (*acceptingAlarms) AcceptDropped() []string { return []string{"Balance"} }

func TestDroppedValueIsReportedUntilItIsAccepted(t *testing.T) {
	reported := func(machine Machine, snapshot string) string {
		must(0, machine.Restore(Position{Index: 1, Cluster: 1}, strings.NewReader(snapshot)))
		equal(t, string(must(machine.Query(nil))), "a")
		return fmt.Sprint((&service{machine: machine}).agenda(outputsVersion).droppedFields)
	}
	machine := InMemory(&alarms{})
	equal(t, reported(machine, `{"state":{"Fired":"a","Balance":1000,"Owner":"ann"},"timers":[]}`), "[Balance Owner]")
	later := snapshotOf(machine)
	equal(t, reported(InMemory(&alarms{}), later), "[Balance Owner]")
	equal(t, reported(InMemory(&acceptingAlarms{}), later), "[Owner]")
	t.Setenv(acceptVariable, "Owner, Balance")
	equal(t, reported(machine, later), "[]")
	equal(t, snapshotOf(machine), `{"state":{"Fired":"a"},"timers":[]}`)
}

func TestPassedOutputsSurviveASnapshot(t *testing.T) {
	// The log has passed over the first output, so the next one in the log stands for the second.
	const queue = `{"state":{"Fired":""},"timers":[],"outputs":{"appended":%d,"queue":[{"subject":"a","data":"eA=="}%s],"passed":%d,"differing_index":7}}`
	machine := InMemory(&alarms{})
	restore := func(passed int) uint64 {
		snapshot := fmt.Sprintf(queue, 1, `,{"subject":"a","data":"eQ=="}`, passed)
		must(0, machine.Restore(Position{Index: 7, Cluster: 1}, strings.NewReader(snapshot)))
		return machine.(OutputComparer).DifferingOutput()
	}
	logged := Batch{Operations: []Operation{{Index: 8, Subject: "a", Submitter: "state-machine"}}}
	equal(t, restore(1), 7)
	must(machine.Apply(logged))
	equal(t, snapshotOf(machine), fmt.Sprintf(queue, 2, "", 1))
	equal(t, restore(0), 0)
	for _, impossible := range []int{-1, 999} {
		restore(impossible)
		must(machine.Apply(logged))
	}
	t.Setenv("STATE_MACHINE_ACCEPT_OUTPUTS_THROUGH", "7")
	equal(t, restore(1), 0)
}
