//go:build linux

// Package testcluster runs real nodes and replicators for tests.
//
// The binaries are in the directory RAFT_TEST_PROGRAMS, or else in target/debug of the checkout. Without them, a test is skipped.
package testcluster

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"raftlog.io/sdk/go/raftlogv1"
)

// Patience is the time limit for anything that a test waits for.
const Patience = time.Minute

// The ports are below those that the kernel picks for port 0. It could otherwise give the port of a member that has not started yet to
// another process, such as the metrics server of the member before.
const (
	firstNodePort       = 1101
	firstReplicatorPort = 1201
)

// A Cluster is stopped at the end of its test. Members are numbered from 0.
type Cluster struct {
	// Host is a loopback address that only this cluster uses, so that its ports stay free.
	Host string
	// Addresses are the client addresses of the nodes.
	Addresses []string
	// NodeFlags and ReplicatorFlags apply to later calls of Start. "{member}" stands for the number of the member.
	NodeFlags, ReplicatorFlags []string

	t                     *testing.T
	directory             string
	replicators           []string
	nodes, replicatorRuns []*exec.Cmd
}

// Binary returns the path of a binary of the project.
func Binary(t *testing.T, name string) string {
	t.Helper()
	_, source, _, _ := runtime.Caller(0)
	given := os.Getenv("RAFT_TEST_PROGRAMS")
	path := filepath.Join(cmp.Or(given, filepath.Join(source, "../../../../../target/debug")), name)
	if _, err := os.Stat(path); err != nil && given != "" {
		t.Fatal(err)
	} else if err != nil {
		t.Skipf("%s is missing: run `cargo build --workspace --bins`", path)
	}
	return path
}

// New prepares a cluster, and starts nothing.
func New(t *testing.T, members int) *Cluster {
	c := &Cluster{
		Host:           fmt.Sprintf("127.%d.%d.%d", 128+rand.N(64), rand.N(256), 1+rand.N(254)),
		t:              t,
		directory:      t.TempDir(),
		nodes:          make([]*exec.Cmd, members),
		replicatorRuns: make([]*exec.Cmd, members),
	}
	for member := range members {
		c.Addresses = append(c.Addresses, fmt.Sprint(c.Host, ":", firstNodePort+member))
		c.replicators = append(c.replicators, fmt.Sprint(c.Host, ":", firstReplicatorPort+member))
	}
	return c
}

// NodeDirectory is the data directory of a node.
func (c *Cluster) NodeDirectory(member int) string {
	return filepath.Join(c.directory, fmt.Sprint("node", member))
}

// StartAll starts all members, and waits until they accept appends.
func (c *Cluster) StartAll() {
	c.t.Helper()
	for member := range c.Addresses {
		c.Start(member)
	}
	c.Leader()
}

// Start starts the node and the replicator of a member.
func (c *Cluster) Start(member int) {
	c.t.Helper()
	id := fmt.Sprint("--id=", member+1)
	var peers []string
	for at, address := range c.Addresses {
		peers = append(peers, fmt.Sprint(at+1, "=", address))
	}
	c.replicatorRuns[member] = c.run("raft-replicator", member, c.ReplicatorFlags, id, "--listen="+c.replicators[member],
		"--data-dir="+filepath.Join(c.directory, fmt.Sprint("replicator", member)))
	c.nodes[member] = c.run("raft-node", member, c.NodeFlags, id, "--listen="+c.Addresses[member], "--peer="+strings.Join(peers, ","),
		"--replicator=http://"+c.replicators[member], "--data-dir="+c.NodeDirectory(member))
}

func (c *Cluster) run(binary string, member int, more []string, flags ...string) *exec.Cmd {
	c.t.Helper()
	for _, flag := range more {
		flags = append(flags, strings.ReplaceAll(flag, "{member}", fmt.Sprint(member)))
	}
	command := exec.Command(Binary(c.t, binary), append(flags, "--http-listen="+c.Host+":0")...)
	var log strings.Builder
	command.Stderr = &log
	// No variable of the host configures the servers.
	command.Env = []string{"RAFT_THROWAWAY_CLUSTER=true"}
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := command.Start(); err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() {
		kill(command)
		if text := log.String(); c.t.Failed() {
			c.t.Logf("%s of member %d:\n%s", binary, member, text[max(0, len(text)-2000):])
		}
	})
	return command
}

// kill ignores a process that has ended already.
func kill(command *exec.Cmd) {
	_ = command.Process.Kill()
	_ = command.Wait()
}

// Kill kills the node and the replicator of a member.
func (c *Cluster) Kill(member int) {
	kill(c.nodes[member])
	kill(c.replicatorRuns[member])
}

// Freeze stops a node without closing its connections.
func (c *Cluster) Freeze(member int) {
	if err := c.nodes[member].Process.Signal(syscall.SIGSTOP); err != nil {
		c.t.Fatal(err)
	}
}

// Leader waits for a leader that serves clients.
func (c *Cluster) Leader() (leader int) {
	c.t.Helper()
	Eventually(c.t, "a leader at feature level 6 or higher", func() bool {
		for leader = range c.Addresses {
			if status := c.Status(leader); status.GetRole() == raftlogv1.Role_ROLE_LEADER && status.GetFeatureLevel() >= 6 {
				return true
			}
		}
		return false
	})
	return leader
}

// Status returns nil if the node does not answer.
func (c *Cluster) Status(member int) *raftlogv1.NodeStatus {
	channel, err := grpc.NewClient(c.Addresses[member], grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy())
	if err != nil {
		c.t.Fatal(err)
	}
	defer channel.Close()
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Second)
	defer cancel()
	response, _ := raftlogv1.NewOperationsClient(channel).GetStatus(ctx, &raftlogv1.GetStatusRequest{})
	return response.GetStatus()
}

// Eventually waits until a condition holds.
func Eventually(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for deadline := time.Now().Add(Patience); !holds(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("waited in vain for %s", what)
		}
	}
}
