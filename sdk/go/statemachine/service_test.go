package statemachine

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"raftlog.io/sdk/go/raftlogv1"
)

// socketPath is short enough for a socket, which those of TempDir need not be.
func socketPath(t *testing.T) string {
	directory := must(os.MkdirTemp("", "sm"))
	t.Cleanup(func() { os.RemoveAll(directory) })
	return filepath.Join(directory, "s")
}

// serve serves a machine until stop is called or the test ends.
func serve(t *testing.T, path string, machine Machine) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	listener := must(Listen("unix://" + path))
	done := make(chan struct{})
	go func() {
		defer close(done)
		equal(t, Serve(ctx, listener, machine), nil)
	}()
	stop = func() { cancel(); <-done }
	t.Cleanup(stop)
	return stop
}

// A replicator makes the calls of the real one, and also wrong ones.
type replicator struct {
	raftlogv1.StateMachineClient
	t *testing.T
}

func replicatorOf(t *testing.T, machine Machine) replicator {
	path := socketPath(t)
	serve(t, path, machine)
	channel := must(grpc.NewClient("unix://"+path, grpc.WithTransportCredentials(insecure.NewCredentials())))
	t.Cleanup(func() { channel.Close() })
	return replicator{raftlogv1.NewStateMachineClient(channel), t}
}

func hello(version uint32, cluster uint64) *raftlogv1.ApplyRequest {
	return &raftlogv1.ApplyRequest{Message: &raftlogv1.ApplyRequest_Hello{Hello: &raftlogv1.ApplyHello{ProtocolVersion: version, ClusterId: cluster}}}
}

func operations(first uint64, lines ...string) *raftlogv1.ApplyRequest {
	message := &raftlogv1.ApplyOperations{}
	for at, line := range lines {
		message.Operations = append(message.Operations, &raftlogv1.AppliedOperation{Index: first + uint64(at), Data: []byte(line), TimeMicros: 100})
	}
	return &raftlogv1.ApplyRequest{Message: &raftlogv1.ApplyRequest_Operations{Operations: message}}
}

func exchange(stream raftlogv1.StateMachine_ApplyClient, request *raftlogv1.ApplyRequest) (*raftlogv1.ApplyResponse, error) {
	// If this fails, Recv tells why.
	_ = stream.Send(request)
	return stream.Recv()
}

func (r replicator) begin(version uint32) (raftlogv1.StateMachine_ApplyClient, *raftlogv1.ApplyPosition) {
	stream := must(r.Apply(r.t.Context()))
	return stream, must(exchange(stream, hello(version, 7))).GetPosition()
}

func (r replicator) restore(index uint64, size int, pieces ...string) error {
	stream := must(r.Restore(r.t.Context()))
	header := &raftlogv1.RestoreHeader{AppliedIndex: index, ClusterId: 7, Size: uint64(size)}
	_ = stream.Send(&raftlogv1.RestoreRequest{Message: &raftlogv1.RestoreRequest_Header{Header: header}})
	for _, piece := range pieces {
		_ = stream.Send(&raftlogv1.RestoreRequest{Message: &raftlogv1.RestoreRequest_Data{Data: []byte(piece)}})
	}
	_, err := stream.CloseAndRecv()
	return err
}

func (r replicator) snapshot() (index uint64, data string, err error) {
	stream := must(r.Snapshot(r.t.Context(), &raftlogv1.StateMachineSnapshotRequest{}))
	for {
		piece, err := stream.Recv()
		if err == io.EOF {
			return index, data, nil
		} else if err != nil || len(piece.Data) > 1<<20 {
			return 0, "", errors.Join(err, errors.New("no complete snapshot"))
		}
		index = index + piece.AppliedIndex
		data = data + string(piece.Data)
	}
}

func TestDeadlinesAreReportedFromVersion2On(t *testing.T) {
	for offered, want := range map[uint32]string{1: "1 0 0 1 7", 2: "2 105 105 1 7", 9: "3 105 105 1 7"} {
		r := replicatorOf(t, InMemory(&alarms{}))
		stream, first := r.begin(offered)
		results := must(exchange(stream, operations(1, "set a 5"))).GetResults()
		_, again := r.begin(offered)
		equal(t, fmt.Sprint(first.ProtocolVersion, results.WakeAtMicros, again.WakeAtMicros, again.AppliedIndex, again.ClusterId), want)
	}
}

func TestMachineThatIsNoEmitterSpeaksVersion2(t *testing.T) {
	_, position := replicatorOf(t, struct{ Machine }{InMemory(&alarms{})}).begin(3)
	equal(t, position.ProtocolVersion, 2)
}

func TestMisbehavingReplicatorChangesNothing(t *testing.T) {
	r := replicatorOf(t, InMemory(&alarms{}))
	for _, first := range []*raftlogv1.ApplyRequest{{}, hello(0, 7), hello(2, 0), operations(1, "set a 1")} {
		_, err := exchange(must(r.Apply(t.Context())), first)
		equal(t, status.Code(err), codes.InvalidArgument)
	}
	gap := operations(1, "set a 1", "set b 1")
	gap.GetOperations().Operations[1].Index = 3
	for _, second := range []*raftlogv1.ApplyRequest{{}, hello(2, 7), operations(0, "set a 1"), operations(2, "set a 1"), gap} {
		stream, _ := r.begin(2)
		_, err := exchange(stream, second)
		equal(t, status.Code(err), codes.InvalidArgument)
	}
	replaced, _ := r.begin(2)
	beforeRestore, _ := r.begin(2)
	equal(t, must(exchange(replaced, operations(1, "set a 1"))).GetFailed().GetIndex(), 1)

	whole := `{"state":{"Fired":"x"},"timers":[]}`
	for name, err := range map[string]error{
		"no index": r.restore(0, len(whole), whole),
		"short":    r.restore(5, len(whole)+1, whole),
		"long":     r.restore(5, len(whole)-1, whole),
		"garbage":  r.restore(5, 3, "abc"),
	} {
		if err == nil {
			t.Errorf("%s was restored", name)
		}
	}
	equal(t, must(exchange(beforeRestore, operations(1, "set a 1"))).GetFailed().GetIndex(), 1)
	index, data, err := r.snapshot()
	equal(t, fmt.Sprint(index, " ", data, " ", err), `0 {"state":{"Fired":""},"timers":[]} <nil>`)
	_, err = r.Query(t.Context(), &raftlogv1.StateMachineQueryRequest{Query: []byte("?")})
	equal(t, status.Code(err), codes.InvalidArgument)
}

func TestLongSnapshotArrivesWhole(t *testing.T) {
	r := replicatorOf(t, InMemory(&alarms{}))
	whole := `{"state":{"Fired":"` + strings.Repeat("x", 3<<20) + `"},"timers":[{"key":"a","at_micros":9}]}`
	must(0, r.restore(5, len(whole), whole[:1<<20], "", whole[1<<20:2<<20], whole[2<<20:]))
	_, position := r.begin(2)
	equal(t, fmt.Sprint(position.AppliedIndex, position.ClusterId, position.WakeAtMicros), "5 7 9")
	if index, data, err := r.snapshot(); index != 5 || data != whole {
		t.Errorf("snapshot of operation %d with %d bytes: %v", index, len(data), err)
	}
}

// flawed fails at the operation "fail", gives long results, writes half of a snapshot, and forgets the position of a restore.
type flawed struct{ position Position }

func (f *flawed) Position() (Position, error)       { return f.position, nil }
func (f *flawed) Query([]byte) ([]byte, error)      { return nil, fmt.Errorf("key: %w", ErrNotFound) }
func (f *flawed) Restore(Position, io.Reader) error { return nil }

func (f *flawed) Apply(batch Batch) (results [][]byte, err error) {
	for _, operation := range batch.Operations {
		if string(operation.Data) == "fail" {
			return nil, &OperationError{operation.Index, errors.New("disk\nfull \xff")}
		}
		results = append(results, bytes.Repeat(operation.Data, resultsBytesMax/3))
	}
	f.position = batch.Position
	return results, nil
}

func (f *flawed) Snapshot() (func(io.Writer) error, error) {
	return func(w io.Writer) error {
		_, err := w.Write(make([]byte, 2*pieceBytes))
		return errors.Join(err, errors.New("disk broken"))
	}, nil
}

func TestFailuresOfTheMachineReachTheReplicator(t *testing.T) {
	r := replicatorOf(t, &flawed{})
	stream, _ := r.begin(2)
	first := must(exchange(stream, operations(1, "a", "b", "c", "fail", "d"))).GetResults()
	second := must(stream.Recv()).GetResults()
	failure := must(stream.Recv()).GetFailed()
	equal(t, fmt.Sprint(first.AppliedIndex, len(first.Results), second.AppliedIndex, len(second.Results), second.Results[0][0]), "2 2 3 1 99")
	equal(t, fmt.Sprint(failure.Index, " ", failure.Message), "4 disk full \ufffd")
	if _, _, err := r.snapshot(); err == nil {
		t.Error("half of a snapshot counts as complete")
	}
	if err := r.restore(9, 0); err == nil || !strings.Contains(err.Error(), "store the position") {
		t.Error(err)
	}
	_, err := r.Query(t.Context(), &raftlogv1.StateMachineQueryRequest{})
	equal(t, status.Code(err), codes.OutOfRange)
}

func TestListenReplacesAStaleSocketAndNoOtherFile(t *testing.T) {
	path := socketPath(t)
	defer must(Listen("unix://" + path)).Close()
	must(Listen("unix://" + path)).Close()
	must(0, os.WriteFile(path, []byte("precious"), 0o600))
	for _, address := range []string{"unix://" + path, "unix://relative", "unix:///", "localhost", ":7001", ""} {
		if _, err := Listen(address); err == nil {
			t.Errorf("listens at %q", address)
		}
	}
	equal(t, string(must(os.ReadFile(path))), "precious")
}
