package raftlog

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"
)

// withDNS gives a client that has made no call a name server.
func withDNS(client *Client, delay time.Duration, addresses ...string) *Client {
	client.connections.lookUp = func(ctx context.Context, _ string) ([]string, error) {
		select {
		case <-time.After(delay):
			return addresses, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return client
}

func TestSlowDNSIsAwaitedOnceForAllNames(t *testing.T) {
	t.Parallel()
	_, port, _ := net.SplitHostPort((&fakeNode{}).start(t))
	// One turn through the names would take longer than the timeout.
	names := strings.ReplaceAll("a:P,b:P,c:P,d:P,e:P,f:P,g:P,h:P,i:P", "P", port)
	client := withDNS(connect(t, names, WithTimeout(8*connectWait)), connectWait+slowLookUp, "127.0.0.1")
	equal(t, must(client.Append(t.Context(), operation("x"))).FirstIndex, 1)
}

func TestSilentAddressesOfANameAreSkipped(t *testing.T) {
	t.Parallel()
	_, port, _ := net.SplitHostPort((&fakeNode{}).start(t))
	silent, err := net.Listen("tcp", "127.0.0.2:"+port)
	if err != nil {
		t.Skip("this host has a single loopback address: ", err)
	}
	defer silent.Close()
	client := withDNS(connect(t, "node:"+port), 0, "127.0.0.2", "127.0.0.3", "127.0.0.1")
	equal(t, must(client.Append(t.Context(), operation("x"))).FirstIndex, 1)
}
