package raftlog

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	addressesMax = 256
	// avoidFor is how long an unusable address of a leader is not tried again.
	avoidFor = 30 * time.Second
)

// schemes says whether any address begins with https://, and whether any begins with http://.
type schemes struct{ hasHTTPS, hasHTTP bool }

// parseAddresses reads a list such as "https://a:5001..5003,b:5001".
func parseAddresses(list string) (addresses []string, given schemes, err error) {
	if strings.ContainsAny(list, "@?") {
		// It is not quoted, because it may contain a secret.
		return nil, given, errors.New("an address has a user, a password or a query: give only HOST:PORT")
	}
	for item := range strings.SplitSeq(list, ",") {
		if item = strings.TrimSpace(item); item == "" {
			continue
		}
		bare, isHTTPS := strings.CutPrefix(item, "https://")
		bare, isHTTP := strings.CutPrefix(bare, "http://")
		given.hasHTTPS = given.hasHTTPS || isHTTPS
		given.hasHTTP = given.hasHTTP || isHTTP
		host, ports, err := net.SplitHostPort(strings.TrimSuffix(bare, "/"))
		from, to, isRange := strings.Cut(ports, "..")
		if !isRange {
			to = from
		}
		first, firstErr := strconv.ParseUint(from, 10, 16)
		last, lastErr := strconv.ParseUint(to, 10, 16)
		if errors.Join(err, firstErr, lastErr) != nil || first == 0 || first > last || host == "" || strings.ContainsAny(host, "/ \t\r\n") {
			return nil, given, fmt.Errorf("%q is not an address: give HOST:PORT, such as 127.0.0.1:5001", item)
		}
		for port := first; port <= last; port++ {
			if address := net.JoinHostPort(host, strconv.FormatUint(port, 10)); !slices.Contains(addresses, address) {
				addresses = append(addresses, address)
			}
			if len(addresses) > addressesMax {
				return nil, given, fmt.Errorf("there are more than %d addresses: give fewer", addressesMax)
			}
		}
	}
	if len(addresses) == 0 {
		return nil, given, errors.New("there is no address: give at least one HOST:PORT")
	}
	return addresses, given, nil
}

// targets selects the address for the next attempt. Every node forwards to the leader; a connection to the leader saves that hop.
type targets struct {
	// addresses is not empty, and never changes.
	addresses []string

	mu     sync.Mutex
	cursor int
	// leader is a confirmed address that is not among addresses, or empty.
	leader string
	// checked is the latest address of a leader that is being confirmed or was unusable. It is ignored until checkedUntil.
	checked      string
	checkedUntil time.Time
	isChecking   bool
}

func (t *targets) count() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.leader != "" {
		return len(t.addresses) + 1
	}
	return len(t.addresses)
}

func (t *targets) current() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.currentLocked()
}

func (t *targets) currentLocked() string {
	if t.leader != "" {
		return t.leader
	}
	return t.addresses[t.cursor]
}

// failed selects the next address, unless a concurrent call has done so.
func (t *targets) failed(address string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case address != t.currentLocked():
	case t.leader != "":
		t.leader = ""
	default:
		t.cursor = (t.cursor + 1) % len(t.addresses)
	}
}

// beginCheck reports whether to confirm a leader that the node at address has reported. If so, endCheck has to follow.
func (t *targets) beginCheck(address, leader string, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.isChecking || address != t.currentLocked() || (leader == t.checked && now.Before(t.checkedUntil)) {
		return false
	}
	t.isChecking = true
	t.checked = leader
	t.checkedUntil = now.Add(avoidFor)
	return true
}

// endCheck uses a confirmed leader until it fails.
func (t *targets) endCheck(isConfirmed bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.isChecking = false
	if !isConfirmed {
		return
	}
	t.leader = t.checked
	t.checked = ""
	if at := slices.Index(t.addresses, t.leader); at >= 0 {
		t.cursor = at
		t.leader = ""
	}
}
