// Package raftlogtest starts a cluster for the tests of an application:
//
//	client := raftlogtest.Start(t).Client
package raftlogtest

import (
	"cmp"
	"encoding/json"
	"os"
	"os/exec"
	"testing"
	"time"

	raftlog "raftlog.io/sdk/go"
)

const (
	// The command of a state machine may have to compile it first.
	startTimeout = 2 * time.Minute
	stopTimeout  = 10 * time.Second
)

// A Server is a running "raftctl dev": one member with an empty log, on a free port.
type Server struct {
	// Address is HOST:PORT, for gRPC and the HTTP API.
	Address string
	// Client has the default options, does not use the volume of a pod, and is closed at the end of the test.
	Client *raftlog.Client
}

// Start runs "raftctl dev" with these further flags, and returns once an append would succeed. The server stops at the end of the test,
// or when the process ends. The binary is the one in the environment variable RAFTCTL, or else raftctl on the PATH.
func Start(t testing.TB, flags ...string) *Server {
	t.Helper()
	arguments := append([]string{"dev", "--listen", "127.0.0.1:0", "--stop-on-stdin-close"}, flags...)
	command := exec.Command(cmp.Or(os.Getenv("RAFTCTL"), "raftctl"), arguments...)
	command.Stderr = t.Output()
	command.WaitDelay = time.Second
	input, err := command.StdinPipe()
	if err != nil {
		t.Fatalf("cannot start raftctl dev: %v", err)
	}
	output, err := command.StdoutPipe()
	if err == nil {
		err = command.Start()
	}
	if err != nil {
		t.Fatalf("cannot start raftctl dev: %v; install raftctl, or set RAFTCTL to its path", err)
	}
	kill := func() { _ = command.Process.Kill() }
	t.Cleanup(func() {
		defer time.AfterFunc(stopTimeout, kill).Stop()
		_ = input.Close()
		if err := command.Wait(); err != nil {
			t.Errorf("raftctl dev has failed: %v; see its output above", err)
		}
	})

	defer time.AfterFunc(startTimeout, kill).Stop()
	var ready struct{ Address string }
	if err := json.NewDecoder(output).Decode(&ready); err != nil {
		t.Fatalf("raftctl dev did not become ready: %v", err)
	}
	client, err := raftlog.New("http://" + ready.Address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close() })
	return &Server{Address: ready.Address, Client: client}
}
