package raftlog

import (
	"crypto/tls"
	"log/slog"
	"time"

	"google.golang.org/grpc"
)

// An Option configures a [Client].
type Option func(*options)

type options struct {
	timeout      time.Duration
	followLeader bool
	dial         []grpc.DialOption
	sharesReads  bool
	logger       *slog.Logger
	// traces is nil without [WithTraces].
	traces *traces

	// tls is nil without TLS.
	tls                                              *tls.Config
	caFile, certFile, keyFile, tokenFile, serverName string
	// volume is the directory of caFile and tokenFile if the program has named neither, and else empty.
	volume string
}

// WithTimeout sets the time limit of calls whose context has no deadline, including all retries. For reads and watches, it limits the
// time without progress instead. The default is 15 seconds.
func WithTimeout(timeout time.Duration) Option {
	return func(o *options) { o.timeout = timeout }
}

// WithoutLeaderConnection lets the client use only the given addresses, whose nodes forward appends to the leader. By default, it
// connects to the address that the leader advertises if it finds the leader of the same cluster there.
func WithoutLeaderConnection() Option {
	return func(o *options) { o.followLeader = false }
}

// WithTLS connects with TLS and a copy of this configuration. With nil, the client trusts the CAs of the system, as it does if an
// address begins with https://, unless it uses the volume of its pod: see [New]. A configuration with CAs, certificates or a verification
// of its own turns the volume off. The options for files take precedence over the corresponding fields.
func WithTLS(config *tls.Config) Option {
	return func(o *options) {
		if o.tls = config.Clone(); o.tls == nil {
			o.tls = &tls.Config{}
		}
	}
}

// WithCAFile connects with TLS, and trusts only servers of the CAs in this PEM file.
//
// Files of CAs, certificates and tokens are read again when they change. While a new version is unusable, the previous one stays in use.
func WithCAFile(path string) Option {
	return func(o *options) { o.caFile = path }
}

// WithCertificateFiles identifies the client by the certificate and the private key in these PEM files. It needs TLS.
func WithCertificateFiles(certificate, key string) Option {
	return func(o *options) {
		o.certFile = certificate
		o.keyFile = key
	}
}

// WithTokenFile sends the token in this file with every call, such as that of a Kubernetes ServiceAccount. It needs TLS.
func WithTokenFile(path string) Option {
	return func(o *options) { o.tokenFile = path }
}

// WithServerName expects this name in the certificates of servers, instead of the host of each address. It needs TLS.
func WithServerName(name string) Option {
	return func(o *options) { o.serverName = name }
}

// WithDialOptions adds options of gRPC, such as interceptors or a stats handler for traces. The client's own dialer and credentials
// take precedence. A request that several appends share has none of the values of their contexts. With these options, each read
// is a stream of its own that has its caller's context, so concurrent reads of subjects cost more: see [WithSharedReads].
func WithDialOptions(dial ...grpc.DialOption) Option {
	return func(o *options) { o.dial = append(o.dial, dial...) }
}

// WithSharedReads lets concurrent reads of subjects share unary calls although the client has [WithDialOptions]. Use it unless those
// options take credentials or traces from a caller's context, or have a stream interceptor that every read has to pass.
func WithSharedReads() Option {
	return func(o *options) { o.sharesReads = true }
}

// WithLogger sets where [Client.Consume] reports outages, failed handlers and lost leases. The default is [slog.Default].
func WithLogger(logger *slog.Logger) Option {
	return func(o *options) { o.logger = logger }
}

// log looks the default up each time, because a program may set it after it has created the client.
func (o *options) log() *slog.Logger {
	if o.logger == nil {
		return slog.Default()
	}
	return o.logger
}
