package raftlog

import (
	"context"
	"sync"

	"raftlog.io/sdk/go/raftlogv1"
)

// sequencesMax is the number of answers that the cluster remembers for a session. Within it, every pending submission can be repeated.
const sequencesMax = 1024

// A session numbers submissions, so that the cluster appends each only once. It is pure.
type session struct {
	id string
	// The sequences up to acknowledged have ended, and those above last have not begun: last - acknowledged <= sequencesMax.
	acknowledged, last uint64
	// isPending is indexed by the sequence modulo sequencesMax.
	isPending [sequencesMax]bool
}

// room is the number of sequences that can begin now. s may be nil.
func (s *session) room() int {
	if s == nil {
		return 0
	}
	return sequencesMax - int(s.last-s.acknowledged)
}

// begin needs room.
func (s *session) begin() uint64 {
	s.last++
	s.isPending[s.last%sequencesMax] = true
	return s.last
}

// end is for a sequence whose answer has arrived or is no longer needed.
func (s *session) end(sequence uint64) {
	s.isPending[sequence%sequencesMax] = false
	for s.acknowledged < s.last && !s.isPending[(s.acknowledged+1)%sequencesMax] {
		s.acknowledged++
	}
}

// appends is the state that the appends of a client share.
type appends struct {
	client *Client
	// opening is held while a session is opened.
	opening chan struct{}

	mu sync.Mutex
	// session is for new submissions; nil until one needs it. Earlier submissions stay in their own.
	session *session
	lanes   [4]lane
}

// openSession returns once there is a session. Concurrent callers open it once.
func (a *appends) openSession(ctx context.Context) *Error {
	tries := attempts{action: "append", appends: true}
	select {
	case a.opening <- struct{}{}:
		defer func() { <-a.opening }()
	case <-ctx.Done():
		tries.last = &failure{address: a.client.nodes.current(), message: "no session was opened in time"}
		return tries.error(ctx.Err())
	}
	a.mu.Lock()
	isOpen := a.session != nil
	a.mu.Unlock()
	if isOpen {
		return nil
	}
	var response raftlogv1.OpenSessionResponse
	if err := a.client.repeat(ctx, attempts{action: "open a session to append"}, func(l link) *failure {
		f := l.invoke(ctx, raftlogv1.Operations_OpenSession_FullMethodName, &raftlogv1.OpenSessionRequest{}, &response)
		if f == nil && response.GetClientId() == "" {
			return &failure{class: lost, address: l.address, message: "the node answered without a session"}
		}
		return f
	}); err != nil {
		return err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.session = &session{id: response.GetClientId()}
	return nil
}

// endSequence takes a call out of its session, if it has one. It needs a.mu.
func (a *appends) endSequence(call *appendCall) {
	if call.session != nil {
		call.session.end(call.message.Sequence)
		call.session = nil
	}
}

// leaveSession is for a session that the cluster refuses. If nothing was appended, the call may begin again in another.
func (a *appends) leaveSession(call *appendCall, beginsAgain bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.session == call.session {
		a.session = nil
	}
	if beginsAgain {
		a.endSequence(call)
		call.isTaken = false
	}
}
