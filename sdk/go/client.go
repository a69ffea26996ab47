package raftlog

import (
	"context"
	"fmt"
	"net"
	"time"

	"raftlog.io/sdk/go/raftlogv1"
)

const (
	defaultTimeout = 15 * time.Second
	// followTimeout limits the confirmation of a leader's address. Without it, the current node keeps forwarding, as behind a port-forward.
	followTimeout = time.Second
)

// A Client is the connection to a cluster. It is safe for concurrent use, and one is enough for a process.
type Client struct {
	options options
	// open ends with Close.
	open        context.Context
	close       context.CancelFunc
	connections connections
	// nodes serve appends and queries, and prefer the leader. readers have the same addresses.
	nodes, readers targets
	loadTarget     leaderPreference
	appends        appends
}

// New returns a client of the cluster at these addresses: HOST:PORT of one node, or of several with commas between them. A range of ports
// stands for an address each, as in "127.0.0.1:5001..5003". If an address begins with https://, all connections use TLS.
//
// In a pod that mounts ca.crt and token at /var/run/secrets/raftlog.io, the client connects with TLS, trusts only that CA, and sends the
// token, unless it is given a CA, a certificate, a token or an address that begins with http://. The variable RAFTLOG_SECRETS_DIR names
// another directory, or none if it is empty.
//
// New fails if an address or a file is invalid. It does not connect: the first call does.
func New(addresses string, opts ...Option) (*Client, error) {
	c := &Client{options: options{timeout: defaultTimeout, followLeader: true}}
	for _, option := range opts {
		option(&c.options)
	}
	if c.options.timeout <= 0 {
		return nil, fmt.Errorf("cannot create a client: the timeout is %v: it must be positive", c.options.timeout)
	}
	list, given, err := parseAddresses(addresses)
	if err == nil && !given.hasHTTP {
		err = c.options.useVolume()
	}
	if err != nil {
		return nil, fmt.Errorf("cannot create a client: %w", err)
	}
	identities, err := newIdentities(&c.options, given.hasHTTPS)
	if err != nil {
		return nil, fmt.Errorf("cannot create a client: %w", err)
	}
	c.open, c.close = context.WithCancel(context.Background())
	c.connections = connections{open: c.open, identities: identities, dial: c.options.dial, addresses: list, current: map[string]*connection{}}
	c.connections.lookUp = net.DefaultResolver.LookupHost
	c.nodes.addresses = list
	c.readers.addresses = list
	c.appends.client = c
	c.appends.opening = make(chan struct{}, 1)
	return c, nil
}

// Close closes all connections. Calls in progress and later calls fail with [ErrClosed]. It always returns nil.
func (c *Client) Close() error {
	c.close()
	return nil
}

// ended returns why a call may not go on, or nil.
func (c *Client) ended(ctx context.Context) error {
	if c.open.Err() != nil {
		return ErrClosed
	}
	return ctx.Err()
}

// deadline returns the time at which a call that begins now ends.
func (c *Client) deadline(ctx context.Context) time.Time {
	if deadline, ok := ctx.Deadline(); ok {
		return deadline
	}
	return time.Now().Add(c.options.timeout)
}

// attempt runs call with a connection to the current node, and selects another node if it fails.
func (c *Client) attempt(ctx context.Context, call func(link) *failure) *failure {
	address := c.nodes.current()
	l, f := c.connections.link(ctx, address, forCall)
	if f == nil {
		defer l.release()
		f = call(l)
	}
	if f != nil && f.class != decided && f.reason != ReasonNotExecuted && ctx.Err() != context.Canceled {
		c.nodes.failed(address)
	}
	return f
}

// repeat makes attempts of a call that appends nothing, until one succeeds or the call ends.
func (c *Client) repeat(ctx context.Context, tries attempts, call func(link) *failure) *Error {
	tries.addresses = c.nodes.count()
	if ended := c.ended(ctx); ended != nil {
		return tries.error(ended)
	}
	for {
		f := c.attempt(ctx, call)
		if f == nil {
			return nil
		}
		if err := tries.retry(ctx, c, f); err != nil {
			return err
		}
	}
}

// considerLeader connects to the leader that the node at address has reported, in the background. On this network, the leader's address
// may belong to another host, so both have to show the same cluster.
func (c *Client) considerLeader(address, leader string) {
	if !c.options.followLeader {
		return
	}
	now := time.Now()
	c.loadTarget.observe(address, leader, now)
	if leader == "" || leader == address || !c.nodes.beginCheck(address, leader, now) {
		return
	}
	go func() {
		ctx, cancel := context.WithTimeout(c.open, followTimeout)
		defer cancel()
		cluster := c.status(ctx, address).GetClusterId()
		there := c.status(ctx, leader)
		c.nodes.endCheck(cluster != 0 && there.GetClusterId() == cluster && there.GetRole() == raftlogv1.Role_ROLE_LEADER)
	}()
}

// status returns the status of a node, or nil. It sends no token, as the server may belong to another cluster.
func (c *Client) status(ctx context.Context, address string) *raftlogv1.NodeStatus {
	l, f := c.connections.link(ctx, address, forCall)
	if f != nil {
		return nil
	}
	defer l.release()
	response, _ := raftlogv1.NewOperationsClient(l.channel).GetStatus(ctx, &raftlogv1.GetStatusRequest{})
	return response.GetStatus()
}
