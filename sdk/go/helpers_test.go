package raftlog

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"raftlog.io/sdk/go/raftlogv1"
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

func as[T error](t *testing.T, err error) (found T) {
	t.Helper()
	if !errors.As(err, &found) {
		t.Fatalf("no %T in %v", found, err)
	}
	return found
}

func fails(t *testing.T, err error, reason Reason, outcome Outcome) {
	t.Helper()
	if failed := as[*Error](t, err); failed.Reason != reason || failed.Outcome != outcome || strings.Contains(err.Error(), "\n") {
		t.Errorf("got %q, %v; want %q, %v, in one line: %v", failed.Reason, failed.Outcome, reason, outcome, err)
	}
}

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
		t.Fatal(err)
	}
}

func connect(t *testing.T, addresses string, opts ...Option) *Client {
	client := must(New(addresses, append([]Option{WithTimeout(time.Minute)}, opts...)...))
	t.Cleanup(func() { client.Close() })
	return client
}

func operation(data string) NewOperation { return NewOperation{Data: []byte(data)} }

func summary(operations []Operation) string {
	var words []string
	for _, o := range operations {
		words = append(words, fmt.Sprint(o.Index, ":", string(o.Data)))
	}
	return strings.Join(words, " ")
}

func refusal(code codes.Code, reason Reason, metadata map[string]string) error {
	info := &errdetails.ErrorInfo{Domain: errorDomain, Reason: string(reason), Metadata: metadata}
	return must(status.New(code, "on\npurpose").WithDetails(info)).Err()
}

// A fakeNode has a log and sessions in memory. Its functions make it misbehave.
type fakeNode struct {
	raftlogv1.UnimplementedOperationsServer
	raftlogv1.UnimplementedOperationLogServer
	// before may fail a request before it is appended, and after may change its response.
	before   func(context.Context, *raftlogv1.AppendRequest) error
	after    func(context.Context, *raftlogv1.AppendRequest, *raftlogv1.AppendResponse) error
	read     func(*raftlogv1.ReadRequest, raftlogv1.OperationLog_ReadServer) error
	readMany func(context.Context, *raftlogv1.ReadManyRequest) (*raftlogv1.ReadManyResponse, error)
	watch    func(*raftlogv1.WatchRequest, raftlogv1.OperationLog_WatchServer) error

	mu                 sync.Mutex
	sessions, requests int
	log                []string
	indexes            map[string]uint64
}

func (n *fakeNode) start(t *testing.T) string {
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	server := grpc.NewServer()
	raftlogv1.RegisterOperationsServer(server, n)
	raftlogv1.RegisterOperationLogServer(server, n)
	n.indexes = map[string]uint64{}
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	return listener.Addr().String()
}

func (n *fakeNode) operations() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return strings.Join(n.log, " ")
}

func (n *fakeNode) OpenSession(context.Context, *raftlogv1.OpenSessionRequest) (*raftlogv1.OpenSessionResponse, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.sessions++
	return &raftlogv1.OpenSessionResponse{ClientId: fmt.Sprint("~", n.sessions)}, nil
}

func (n *fakeNode) Append(ctx context.Context, request *raftlogv1.AppendRequest) (*raftlogv1.AppendResponse, error) {
	if n.before != nil {
		if err := n.before(ctx, request); err != nil {
			return nil, err
		}
	}
	response := &raftlogv1.AppendResponse{}
	n.mu.Lock()
	n.requests++
	for _, submission := range request.Submissions {
		if sequence := submission.Sequence; request.ClientId != "" && (sequence <= request.AcknowledgedThrough || sequence > request.AcknowledgedThrough+sequencesMax) {
			panic("a sequence is outside of its session's window")
		}
		key := fmt.Sprint(request.ClientId, "/", submission.Sequence, "/", submission.IdempotencyKey)
		if n.indexes[key] == 0 {
			n.log = append(n.log, string(submission.Operations[0].Data))
			n.indexes[key] = uint64(len(n.log))
		}
		response.Outcomes = append(response.Outcomes, &raftlogv1.SubmissionOutcome{FirstIndex: n.indexes[key]})
	}
	n.mu.Unlock()
	if n.after != nil {
		return response, n.after(ctx, request, response)
	}
	return response, nil
}

func (n *fakeNode) Read(request *raftlogv1.ReadRequest, stream raftlogv1.OperationLog_ReadServer) error {
	return n.read(request, stream)
}

func (n *fakeNode) ReadMany(ctx context.Context, request *raftlogv1.ReadManyRequest) (*raftlogv1.ReadManyResponse, error) {
	if n.readMany == nil {
		return n.UnimplementedOperationLogServer.ReadMany(ctx, request)
	}
	return n.readMany(ctx, request)
}

func (n *fakeNode) Watch(request *raftlogv1.WatchRequest, stream raftlogv1.OperationLog_WatchServer) error {
	return n.watch(request, stream)
}
