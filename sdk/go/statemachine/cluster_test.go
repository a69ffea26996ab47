//go:build linux

package statemachine

import (
	"fmt"
	"strings"
	"testing"

	raftlog "raftlog.io/sdk/go"
	"raftlog.io/sdk/go/internal/testcluster"
)

func TestTimerFiresOnceAfterAFailoverAndARestartOfEveryMachine(t *testing.T) {
	cluster := testcluster.New(t, 3)
	sockets := socketPath(t)
	ctx := t.Context()
	cluster.ReplicatorFlags = []string{"--executor=state-machine", "--state-machine=unix://" + sockets + "{member}"}
	cluster.NodeFlags = []string{"--snapshot-every-operations=2"}
	start := func(member int) func() { return serve(t, fmt.Sprint(sockets, member), InMemory(&alarms{})) }
	stops := []func(){start(0), start(1), start(2)}
	cluster.StartAll()
	client := must(raftlog.New(strings.Join(cluster.Addresses, ","), raftlog.WithTimeout(testcluster.Patience)))
	defer client.Close()
	for _, line := range []string{"set never 1000000000", "cancel never", "set alarm 1000000"} {
		equal(t, must(client.Append(ctx, raftlog.NewOperation{Data: []byte(line)}, raftlog.WaitForResults())).Results[0].Available, true)
	}
	leader := cluster.Leader()
	cluster.Kill(leader)
	for member, stop := range stops {
		stop()
		start(member)
	}

	var tick raftlog.Operation
	testcluster.Eventually(t, "a tick", func() bool {
		ticks := must(client.Read(ctx, raftlog.Selection{Subjects: []string{"$tick"}})).Operations
		if len(ticks) > 0 {
			tick = ticks[0]
		}
		return len(ticks) > 0
	})
	cluster.Start(leader)
	for _, address := range cluster.Addresses {
		member := must(raftlog.New(address, raftlog.WithTimeout(testcluster.Patience)))
		defer member.Close()
		equal(t, string(must(member.Query(ctx, nil)).Result), fmt.Sprint("alarm@", tick.Time.UnixMicro(), " "))
	}
}
