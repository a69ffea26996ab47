package raftlog

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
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
	// A call waits this long for a connection, and then tries the next address. The lookup of the name and the handshakes of TLS and
	// HTTP/2 continue for up to connectMax, so that an address that is only slow is ready for a later attempt.
	connectWait = 2 * time.Second
	connectMax  = 30 * time.Second
	// The next address of a name is tried after this time, while the earlier attempts continue (RFC 8305).
	nextAddressAfter = 250 * time.Millisecond
	// A host that takes no connection within this time is dead.
	acceptMax = 6 * time.Second
	// A server hangs if its greeting takes longer than greetingMax plus greetingRoundTrips round trips. The queue of a slow link can
	// hold each round trip up for seconds.
	greetingMax        = 2 * time.Second
	greetingRoundTrips = 16

	messageBytesMax = 8 << 20
	// A server of HTTP/2 begins with a frame of this type, which is its fourth byte.
	settingsFrame = 4
)

var errNoAnswer = errors.New("no answer in time")

// A mismatchError means that client and server do not agree on protocol or certificates, which does not change by itself.
type mismatchError struct{ error }

func (e mismatchError) Unwrap() error { return e.error }

// A rewordedError has a message of its own, and keeps its cause for errors.As.
type rewordedError struct {
	cause   error
	message string
}

func (e rewordedError) Error() string { return e.message }
func (e rewordedError) Unwrap() error { return e.cause }

// A dialer connects to one HOST:PORT.
type dialer struct {
	address string
	tls     *tls.Config
	extra   []grpc.DialOption
	lookUp  func(ctx context.Context, host string) ([]string, error)
	// isResolved is set once DNS has answered.
	isResolved atomic.Bool
}

// A transport is a gRPC channel that is ready, and has this single socket for life.
//
// Left to itself, gRPC would reconnect with a backoff of its own, and report the causes of failures only as text.
type transport struct {
	channel *grpc.ClientConn
	socket  *socket
}

// dial begins again and again while its earlier attempts continue. They may only be slow, but the name may also have a new address by
// now, or a load balancer may choose another node.
func (d *dialer) dial(ctx context.Context) (transport, error) {
	ctx, cancel := context.WithTimeout(ctx, connectMax)
	defer cancel()
	attempts := slices.Repeat([]attempt{d.dialName}, int(connectMax/connectWait))
	return race(ctx, attempts, connectWait, func(error) bool { return true })
}

// dialName tries all addresses of the name.
func (d *dialer) dialName(ctx context.Context) (transport, error) {
	host, port, err := net.SplitHostPort(d.address)
	if err != nil {
		return transport{}, err
	}
	addresses, err := d.lookUp(ctx, host)
	d.isResolved.Store(true)
	if err != nil {
		return transport{}, err
	}
	var attempts []attempt
	for _, address := range addresses {
		attempts = append(attempts, func(ctx context.Context) (transport, error) {
			conn, err := new(net.Dialer).DialContext(ctx, "tcp", net.JoinHostPort(address, port))
			if err != nil {
				return transport{}, err
			}
			return d.handshake(ctx, conn)
		})
	}
	return race(ctx, attempts, nextAddressAfter, func(err error) bool { return errors.As(err, new(mismatchError)) })
}

type attempt func(context.Context) (transport, error)

// race returns the first transport that is ready. The next attempt begins after the interval or after a failure. race fails at a final
// error, or else with the first error once all attempts have failed.
func race(ctx context.Context, attempts []attempt, interval time.Duration, isFinal func(error) bool) (transport, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		transport
		err error
	}
	results := make(chan result)
	var first error
	for running := 0; running+len(attempts) > 0; {
		var next <-chan time.Time
		if len(attempts) > 0 {
			go func(try attempt) {
				t, err := try(ctx)
				select {
				case results <- result{t, err}:
				case <-ctx.Done():
					if err == nil {
						t.channel.Close()
					}
				}
			}(attempts[0])
			attempts = attempts[1:]
			running = running + 1
			next = time.After(interval)
		}
		select {
		case r := <-results:
			if r.err == nil || isFinal(r.err) {
				return r.transport, r.err
			}
			first = cmp.Or(first, r.err)
			running = running - 1
		case <-next:
		case <-ctx.Done():
			return transport{}, errNoAnswer
		}
	}
	return transport{}, cmp.Or(first, errors.New("the name has no address"))
}

// isGreetedAt reports whether the server answers on a new connection.
func (d *dialer) isGreetedAt(ctx context.Context, address net.Addr) bool {
	began := time.Now()
	conn, err := (&net.Dialer{Timeout: acceptMax}).DialContext(ctx, "tcp", address.String())
	if err != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, greetingMax+greetingRoundTrips*time.Since(began))
	defer cancel()
	t, err := d.handshake(ctx, conn)
	if err == nil {
		t.channel.Close()
	}
	return err == nil
}

// handshake begins TLS, if any, and HTTP/2. It closes the connection if that fails.
func (d *dialer) handshake(ctx context.Context, conn net.Conn) (transport, error) {
	security := insecure.NewCredentials()
	if d.tls != nil {
		config := d.tls.Clone()
		host, _, _ := net.SplitHostPort(d.address)
		config.ServerName = cmp.Or(config.ServerName, host)
		secured := tls.Client(conn, config)
		if err := secured.HandshakeContext(ctx); err != nil {
			conn.Close()
			return transport{}, explainHandshake(err)
		}
		conn = secured
		security = handshakeDone{credentials.NewTLS(nil)}
	}
	s := &socket{Conn: conn}
	var isTaken atomic.Bool
	channel, err := grpc.NewClient("passthrough:///server", slices.Concat([]grpc.DialOption{
		grpc.WithAuthority(d.address),
		grpc.WithUserAgent("raftlog-go"),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(messageBytesMax)),
		// Fixed windows also spare the pings with which gRPC estimates the bandwidth.
		grpc.WithStaticStreamWindowSize(4 << 20),
		grpc.WithStaticConnWindowSize(8 << 20),
	}, d.extra, []grpc.DialOption{
		grpc.WithTransportCredentials(security),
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
		return transport{}, mismatchError{err}
	}
	if err := awaitReady(ctx, channel, s); err != nil {
		channel.Close()
		conn.Close()
		return transport{}, explainHandshake(err)
	}
	return transport{channel, s}, nil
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
			return errNoAnswer
		}
	}
	return nil
}

// explainHandshake marks the failures of TLS that a retry does not change.
func explainHandshake(err error) error {
	var alert *net.OpError
	var name x509.HostnameError
	switch {
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return mismatchError{rewordedError{err, "the server's certificate is signed by a CA that is not trusted here: give its CA (WithCAFile)"}}
	case errors.As(err, &name):
		return mismatchError{rewordedError{err, "the server's certificate is not for " + name.Host + ": connect by a name in it, or give WithServerName"}}
	case errors.As(err, new(*tls.CertificateVerificationError)):
		return mismatchError{fmt.Errorf("%w; check WithCAFile and WithServerName", err)}
	case errors.As(err, new(tls.RecordHeaderError)):
		return mismatchError{errors.New("the server answers without TLS: connect with http://, or enable TLS there")}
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
	return conn, credentials.TLSInfo{SecurityLevel: credentials.PrivacyAndIntegrity}, nil
}

func (h handshakeDone) Clone() credentials.TransportCredentials { return h }

// A socket observes the traffic of a connection.
type socket struct {
	net.Conn
	// received and written count bytes.
	received, written atomic.Uint64
	// failed is the first error of Read.
	failed   atomic.Pointer[error]
	isClosed atomic.Bool
}

func (s *socket) Read(buffer []byte) (int, error) {
	n, err := s.Conn.Read(buffer)
	if total := s.received.Add(uint64(n)); total == uint64(n) && n > 3 && buffer[3] != settingsFrame {
		n = 0
		err = mismatchError{errors.New("the server does not speak gRPC: give the client address of a node, and WithCAFile if it requires TLS")}
	}
	if err != nil {
		failed := err
		s.failed.CompareAndSwap(nil, &failed)
	}
	return n, err
}

func (s *socket) Write(buffer []byte) (int, error) {
	n, err := s.Conn.Write(buffer)
	s.written.Add(uint64(n))
	return n, err
}

func (s *socket) Close() error {
	s.isClosed.Store(true)
	return s.Conn.Close()
}
