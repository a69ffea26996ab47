package raftlog

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"
)

const (
	connectionsMax = 64
	// A connection in use is checked at this interval. gRPC's own pings have a minimum of 10 seconds, which is most of a call's time.
	checkInterval = time.Second
	// While calls are in progress, the server is asked for a sign of life after this many checks without a byte.
	silentChecksOfCalls = 1
	// A connection with only streams may be silent for more checks, because an idle watch gets a message only every 5 seconds.
	silentChecksOfStreams = 6
	signOfLifeTimeout     = 2 * time.Second
	// The rate that a slow link has at least: half of 1 Mbit/s.
	slowBytesPerSecond = 64 << 10
	// A shorter transfer delays nothing for long, even on a slow link.
	longTransferBytes = 32 << 10
	// If DNS takes longer than slowLookUp, this many of the client's addresses are dialed, so that each does not wait for DNS in turn.
	slowLookUp     = 500 * time.Millisecond
	dialedAheadMax = 16
	// A younger connection is not replaced because of a refusal, so that many retries do not cause as many connections.
	refusedConnectionAgeMin = time.Second
)

// connections has at most one current connection for each address.
type connections struct {
	// open ends when the client is closed, which closes all connections.
	open       context.Context
	identities *identities
	dial       []grpc.DialOption
	lookUp     func(ctx context.Context, host string) ([]string, error)
	// addresses are those that the client was created with.
	addresses []string

	mu      sync.Mutex
	current map[string]*connection
}

type connection struct {
	dialer
	// dialed is closed once the following fields are set: either err, or the others.
	dialed chan struct{}
	err    error
	transport
	since time.Time
	// unansweredBytes is the size of the requests of calls in progress, and writtenBefore is socket.written when that was last 0.
	unansweredBytes atomic.Int64
	writtenBefore   atomic.Uint64
	loads           loadBatcher

	// These belong to connections.mu. A connection that is no longer current is closed when its last user has left.
	calls, streams int
}

// A link is the use of a connection by one attempt. It has to be released.
type link struct {
	*connection
	pool     *connections
	identity identity
	isStream bool
}

// A linkUse says what a link is for. A connection counts its calls and its streams separately.
type linkUse int

const (
	forCall linkUse = iota
	forStream
)

// link returns a working connection to the address, with the present certificates.
func (p *connections) link(ctx context.Context, address string, use linkUse) (link, *failure) {
	id := p.identities.get(fileCheckInterval)
	p.mu.Lock()
	c := p.connection(address, id)
	l := link{c, p, id, use == forStream}
	l.count(1)
	p.mu.Unlock()

	var f *failure
	switch isDialed := c.isDialed() || p.await(ctx, c, id); {
	case isDialed && c.err == nil:
		return l, nil
	case isDialed:
		// An address that a node has reported says nothing about the given ones.
		isGiven := slices.Contains(p.addresses, address)
		if f = notConnected(address, c.err); f.class == unusable && (!isGiven || p.identities.get(0) != id) {
			f.class = unreached
		} else if f.class == unusable && p.identities != nil {
			f.message += p.identities.options.volumeAdvice()
		}
	case c.isResolved.Load():
		f = &failure{class: unreached, address: address, message: "no connection in time"}
	default:
		f = &failure{class: unreached, address: address, message: "no answer of DNS in time"}
	}
	l.release()
	return link{}, f
}

// connection returns the current connection to the address, and begins another if that is unusable. It needs p.mu.
func (p *connections) connection(address string, id identity) *connection {
	c := p.current[address]
	if c == nil || c.tls != id.tls || c.isBroken() {
		if c == nil && len(p.current) >= connectionsMax {
			clear(p.current)
		}
		c = &connection{dialer: dialer{address: address, tls: id.tls, extra: p.dial, lookUp: p.lookUp}, dialed: make(chan struct{})}
		c.loads.slot = make(chan struct{}, 1)
		c.loads.secondSlot = make(chan struct{}, 1)
		p.current[address] = c
		go p.run(c)
	}
	return c
}

// await reports whether the connection is dialed within connectWait.
func (p *connections) await(ctx context.Context, c *connection, id identity) bool {
	slow := time.After(slowLookUp)
	end := time.After(connectWait)
	for {
		select {
		case <-c.dialed:
			return true
		case <-slow:
			if !c.isResolved.Load() {
				p.mu.Lock()
				for _, address := range p.addresses[:min(len(p.addresses), dialedAheadMax)] {
					p.connection(address, id)
				}
				p.mu.Unlock()
			}
		case <-end:
			return false
		case <-ctx.Done():
			return false
		}
	}
}

func (c *connection) isDialed() bool {
	select {
	case <-c.dialed:
		return true
	default:
		return false
	}
}

func (c *connection) isBroken() bool {
	return c.isDialed() && (c.err != nil || c.channel.GetState() != connectivity.Ready)
}

// run opens a connection, and closes it when it is no longer needed or its server is silent.
func (p *connections) run(c *connection) {
	c.transport, c.err = c.dial(p.open)
	c.since = time.Now()
	close(c.dialed)
	if c.err != nil {
		return
	}
	defer c.channel.Close()
	checks := time.NewTicker(checkInterval)
	defer checks.Stop()
	var received uint64
	for silent := 0; ; silent++ {
		select {
		case <-checks.C:
		case <-p.open.Done():
			return
		}
		p.mu.Lock()
		calls := c.calls
		streams := c.streams
		if p.current[c.address] == c && c.isBroken() {
			delete(p.current, c.address)
		}
		isCurrent := p.current[c.address] == c
		p.mu.Unlock()
		if calls+streams == 0 && !isCurrent {
			return
		}
		if now := c.socket.received.Load(); now != received || calls+streams == 0 {
			received = now
			silent = 0
		}
		isSuspect := (calls > 0 && silent >= silentChecksOfCalls) || silent >= silentChecksOfStreams
		if isSuspect && !c.showsLife(p.open) {
			return
		}
	}
}

// showsLife makes a call that needs no permission. Any byte counts, because the answer may wait behind others.
//
// The call itself may wait behind long requests, and then the server is silent. It gets the time that they take on a slow link, provided
// that it answers on a new connection. Behind a load balancer another server may answer there, so that alone is not enough.
func (c *connection) showsLife(ctx context.Context) bool {
	// Little was written if the server was dead before it could widen its window.
	bytes := int(min(uint64(c.unansweredBytes.Load()), c.socket.written.Load()-c.writtenBefore.Load()))
	limit := signOfLifeTimeout
	isLong := bytes >= longTransferBytes
	if isLong {
		limit += transferTime(bytes)
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if isLong {
		defer time.AfterFunc(signOfLifeTimeout, func() {
			if !c.isGreetedAt(ctx, c.socket.RemoteAddr()) {
				cancel()
			}
		}).Stop()
	}
	before := c.socket.received.Load()
	_ = c.channel.Invoke(ctx, "/grpc.health.v1.Health/Check", &emptypb.Empty{}, &emptypb.Empty{})
	// A server that shuts down refuses new calls at once, and still answers those in progress.
	return ctx.Err() == nil || c.socket.received.Load() != before
}

// transferTime is the time that a slow link takes for these bytes.
func transferTime(bytes int) time.Duration {
	return time.Duration(bytes) * time.Second / slowBytesPerSecond
}

// count needs connections.mu.
func (l link) count(change int) {
	if l.isStream {
		l.streams += change
	} else {
		l.calls += change
	}
}

func (l link) release() {
	l.pool.mu.Lock()
	defer l.pool.mu.Unlock()
	l.count(-1)
}

// authorize adds the token.
func (l link) authorize(ctx context.Context) context.Context {
	if l.identity.token == "" {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+l.identity.token)
}

// invoke makes one attempt of a unary call.
func (l link) invoke(ctx context.Context, method string, request, response proto.Message) *failure {
	bytes := int64(proto.Size(request))
	if l.unansweredBytes.Add(bytes) == bytes {
		l.writtenBefore.Store(l.socket.written.Load())
	}
	defer l.unansweredBytes.Add(-bytes)
	var server peer.Peer
	err := l.channel.Invoke(l.authorize(ctx), method, request, response, grpc.Peer(&server))
	if err == nil {
		return nil
	}
	f := l.failure(ctx, err)
	if server.Addr == nil && f.class == lost {
		// gRPC has not begun a stream.
		f.class = unreached
	}
	return f
}

// failure reads the error of a call. Later attempts get a new connection, with which a load balancer may choose another node.
func (l link) failure(ctx context.Context, err error) *failure {
	f := failureOf(l.address, err)
	if (f.reason == ReasonUnauthenticated || f.reason == ReasonForbidden) && l.pool.identities.get(0) != l.identity {
		// A token that has expired was replaced in time.
		f.class = temporary
	}
	isOfNode := f.class != refused && f.class != decided && f.class != forgotten && f.reason != ReasonBackpressure && f.reason != ReasonNotExecuted
	// Only a new handshake asks the application's tls.Config for a renewed certificate.
	needsHandshake := f.reason == ReasonUnauthenticated
	if (isOfNode || needsHandshake) && ctx.Err() == nil && time.Since(l.since) >= refusedConnectionAgeMin {
		l.pool.mu.Lock()
		defer l.pool.mu.Unlock()
		if l.pool.current[l.address] == l.connection {
			delete(l.pool.current, l.address)
		}
	}
	return f
}
