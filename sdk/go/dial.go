package raftlog

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
)

const (
	// connectTimeout includes the lookup of the name and the handshakes of TLS and HTTP/2.
	connectTimeout  = 2 * time.Second
	messageBytesMax = 8 << 20
	// A server of HTTP/2 begins with a frame of this type, which is its fourth byte.
	settingsFrame = 4
)

// A mismatchError means that client and server do not agree on protocol or certificates, which does not change by itself.
type mismatchError struct{ error }

func (e mismatchError) Unwrap() error { return e.error }

// dial returns a gRPC channel that is ready, and has this single socket for life.
//
// Left to itself, gRPC would reconnect with a backoff of its own, and report the causes of failures only as text.
func dial(ctx context.Context, address string, config *tls.Config, extra []grpc.DialOption) (*grpc.ClientConn, *socket, error) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	var conn net.Conn
	var err error
	transport := insecure.NewCredentials()
	if config == nil {
		conn, err = new(net.Dialer).DialContext(ctx, "tcp", address)
	} else {
		conn, err = (&tls.Dialer{Config: config}).DialContext(ctx, "tcp", address)
		transport = handshakeDone{credentials.NewTLS(nil)}
	}
	if err != nil {
		return nil, nil, explainHandshake(err)
	}
	s := &socket{Conn: conn}
	var isTaken atomic.Bool
	channel, err := grpc.NewClient("passthrough:///server", slices.Concat([]grpc.DialOption{
		grpc.WithAuthority(address),
		grpc.WithUserAgent("raftlog-go"),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(messageBytesMax)),
		// Fixed windows also spare the pings with which gRPC estimates the bandwidth.
		grpc.WithStaticStreamWindowSize(4 << 20),
		grpc.WithStaticConnWindowSize(8 << 20),
	}, extra, []grpc.DialOption{
		grpc.WithTransportCredentials(transport),
		grpc.WithDisableRetry(),
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) {
			if isTaken.Swap(true) {
				return nil, errors.New("the connection was closed")
			}
			return s, nil
		}),
	})...)
	if err != nil {
		conn.Close()
		return nil, nil, mismatchError{err}
	}
	if err := awaitReady(ctx, channel, s); err != nil {
		channel.Close()
		conn.Close()
		return nil, nil, explainHandshake(err)
	}
	return channel, s, nil
}

func awaitReady(ctx context.Context, channel *grpc.ClientConn, s *socket) error {
	channel.Connect()
	for state := channel.GetState(); state != connectivity.Ready; state = channel.GetState() {
		if state == connectivity.TransientFailure || (state == connectivity.Idle && s.isClosed.Load()) {
			if failed := s.failed.Load(); failed != nil && *failed != io.EOF {
				return *failed
			}
			return errors.New("the server closed the connection: check that this is the client address of a node, and whether it requires TLS")
		}
		if !channel.WaitForStateChange(ctx, state) {
			return fmt.Errorf("no answer within %v", connectTimeout)
		}
	}
	return nil
}

// explainHandshake marks the failures of TLS that a retry does not change.
func explainHandshake(err error) error {
	var alert *net.OpError
	switch {
	case errors.As(err, new(*tls.CertificateVerificationError)):
		return mismatchError{fmt.Errorf("%w; check WithCAFile and WithServerName", err)}
	case errors.As(err, new(tls.RecordHeaderError)):
		return mismatchError{errors.New("the server does not use TLS: connect without it, or check the address")}
	case errors.As(err, &alert) && alert.Op == "remote error":
		return mismatchError{fmt.Errorf("%w; check WithCertificateFiles, and the log of the server", err)}
	}
	return err
}

// handshakeDone tells gRPC that its socket has TLS already.
type handshakeDone struct {
	credentials.TransportCredentials
}

func (handshakeDone) ClientHandshake(_ context.Context, _ string, conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return conn, credentials.TLSInfo{CommonAuthInfo: credentials.CommonAuthInfo{SecurityLevel: credentials.PrivacyAndIntegrity}}, nil
}

func (h handshakeDone) Clone() credentials.TransportCredentials { return h }

// A socket observes what the server sends.
type socket struct {
	net.Conn
	// received counts bytes.
	received atomic.Uint64
	// failed is the first error of Read.
	failed   atomic.Pointer[error]
	isClosed atomic.Bool
}

func (s *socket) Read(buffer []byte) (int, error) {
	n, err := s.Conn.Read(buffer)
	if total := s.received.Add(uint64(n)); total == uint64(n) && n > 3 && buffer[3] != settingsFrame {
		n, err = 0, mismatchError{errors.New("the server does not speak gRPC: give the client address of a node, and WithCAFile if it requires TLS")}
	}
	if err != nil {
		failed := err
		s.failed.CompareAndSwap(nil, &failed)
	}
	return n, err
}

func (s *socket) Close() error {
	s.isClosed.Store(true)
	return s.Conn.Close()
}
