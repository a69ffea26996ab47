package raftlog

import (
	"sync"
	"time"
)

const (
	// The leader counts as busy for leaderBusyFor after a load has failed there, or has taken slowLoad.
	leaderBusyFor = 30 * time.Second
	slowLoad      = 500 * time.Millisecond
)

// A leaderPreference sends loads to the leader, which need not ask another member for the commit index. It is pure.
type leaderPreference struct {
	mu sync.Mutex
	// leader has responded to the latest append itself, so it is reachable. It is empty if unknown.
	leader    string
	busyUntil time.Time
}

// observe takes the leader that the node at address has reported.
func (p *leaderPreference) observe(address, leader string, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.leader = ""
	if address == leader && !now.Before(p.busyUntil) {
		p.leader = leader
	}
}

func (p *leaderPreference) current() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.leader
}

// markBusy ends the preference for this address.
func (p *leaderPreference) markBusy(address string, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if address == p.leader {
		p.leader = ""
		p.busyUntil = now.Add(leaderBusyFor)
	}
}
