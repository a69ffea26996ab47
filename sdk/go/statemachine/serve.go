package statemachine

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"

	"raftlog.io/sdk/go/raftlogv1"
)

const (
	listenVariable  = "STATE_MACHINE_LISTEN"
	messageBytesMax = 8 << 20
)

// An Option configures [Run] and [Serve].
type Option func(*service)

// ResultsMayDiffer declares that members may give different results although their states are equal, for example because a result
// contains the member. Then `raftctl verify` cannot find states that have diverged.
func ResultsMayDiffer() Option {
	return func(s *service) { s.resultsMayDiffer = true }
}

// Run serves a machine at the address in STATE_MACHINE_LISTEN, which the operator and `raftctl demo` set. It returns nil after SIGTERM or
// SIGINT.
func Run(machine Machine, opts ...Option) error {
	address := os.Getenv(listenVariable)
	if address == "" {
		return fmt.Errorf("%s is not set: set it to unix:///PATH, or start this with `raftctl demo --state-machine -- COMMAND`", listenVariable)
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	// A second signal ends the process, also if a method of the machine never returns.
	context.AfterFunc(ctx, stop)
	listener, err := Listen(address)
	if err != nil {
		return err
	}
	return Serve(ctx, listener, machine, opts...)
}

// Listen opens unix:///PATH or IP:PORT. It replaces a socket that an earlier process has left behind. Use a loopback address for TCP,
// as every process that can connect can change the state.
func Listen(address string) (net.Listener, error) {
	if path, ok := strings.CutPrefix(address, "unix:///"); ok && path != "" {
		path = "/" + path
		if found, err := os.Lstat(path); err == nil && found.Mode().Type() != fs.ModeSocket {
			return nil, fmt.Errorf("cannot listen at %s: the path exists, and is not a socket", address)
		} else if err == nil {
			// If this fails, so does listening.
			_ = os.Remove(path)
		}
		return net.Listen("unix", path)
	}
	parsed, err := netip.ParseAddrPort(address)
	if err != nil {
		return nil, fmt.Errorf("%q is not an address to listen at: give unix:///PATH or IP:PORT", address)
	}
	listener, err := net.Listen("tcp", address)
	if parsed.Addr().String() == "127.0.0.1" && (errors.Is(err, syscall.EADDRNOTAVAIL) || errors.Is(err, syscall.EAFNOSUPPORT)) {
		// The host has only IPv6, and the replicator falls back in the same way.
		return net.Listen("tcp", netip.AddrPortFrom(netip.IPv6Loopback(), parsed.Port()).String())
	}
	return listener, err
}

// Serve serves a machine until the context ends, and then returns nil. When it returns, the listener is closed and no method of the
// machine is running.
func Serve(ctx context.Context, listener net.Listener, machine Machine, opts ...Option) error {
	s := &service{machine: machine}
	for _, option := range opts {
		option(s)
	}
	var err error
	if s.position, err = machine.Position(); err != nil {
		listener.Close()
		return fmt.Errorf("cannot start the state machine: %w", err)
	}
	server := grpc.NewServer(
		grpc.MaxRecvMsgSize(messageBytesMax),
		grpc.StaticStreamWindowSize(4<<20),
		grpc.StaticConnWindowSize(8<<20),
		grpc.WaitForHandlers(true),
	)
	raftlogv1.RegisterStateMachineServer(server, s)
	probes := health.NewServer()
	probes.SetServingStatus(raftlogv1.StateMachine_ServiceDesc.ServiceName, grpc_health_v1.HealthCheckResponse_SERVING)
	grpc_health_v1.RegisterHealthServer(server, probes)

	// A graceful stop would wait for ever, as the replicator keeps its stream open.
	defer server.Stop()
	defer context.AfterFunc(ctx, server.Stop)()
	if err := server.Serve(listener); ctx.Err() == nil {
		return fmt.Errorf("cannot serve the state machine: %w", err)
	}
	return nil
}
