package raftlog

import (
	"context"
	"runtime"
	"slices"
	"time"

	"raftlog.io/sdk/go/internal/text"
	"raftlog.io/sdk/go/raftlogv1"
)

// A lease that was pulled ahead is given back if it has waited this long for a slot.
const aheadWaitMax = 50 * time.Millisecond

// slots has the leases of a worker. It belongs to the goroutine of run.
type slots struct {
	// running has the lease of each subject whose handler runs, and waiting that whose handler has not begun. If the first is lost, the
	// second waits for its end, so that handlers of one subject never overlap in a worker.
	running, waiting map[string]*lease
	// ready has the waiting leases that need only a slot, oldest first. It may also have some that were given back.
	ready []*lease
	// ended has the leases whose acknowledgement is not in a request yet. A lost one gets here only when its handler has returned: until
	// its token is answered, the cluster keeps the queue from this worker.
	ended []*lease
	// isExtensionDue is set by a tick, so that a busy worker does not look at all leases for each request.
	isExtensionDue bool
}

func (s *slots) taken() int {
	return len(s.running) + len(s.waiting) + len(s.ended)
}

// held yields the leases that are not lost.
func (s *slots) held(yield func(*lease) bool) {
	for _, leases := range [...]map[string]*lease{s.running, s.waiting} {
		for _, l := range leases {
			if !l.isLost && !yield(l) {
				return
			}
		}
	}
}

// take lets new leases wait for their handlers.
func (w *worker) take(answer pulled) {
	now := time.Now()
	timeout := leaseTimeoutOf(answer.response)
	// A pointer into the answer would keep the operations of all its leases in memory.
	sent := answer.sent
	for _, leased := range answer.response.GetLeases() {
		l := &lease{leased: leased, timeout: timeout}
		l.ack.Token = leased.GetToken()
		l.renewed.Store(&sent)
		// The pull may only have waited. But the link may also be slow, or the process was suspended with the answer in its socket.
		l.isUnconfirmed = l.needsExtension(now)
		w.isExtensionDue = w.isExtensionDue || l.isUnconfirmed
		// A queue has one lease at a time.
		if earlier := w.running[leased.GetSubject()]; earlier != nil {
			w.lose(earlier)
		}
		if earlier := w.waiting[leased.GetSubject()]; earlier != nil {
			w.giveBack(earlier)
		}
		w.waiting[leased.GetSubject()] = l
		w.offer(l, now)
	}
}

// offer makes a waiting lease ready, unless it waits for an extension or for the handler before it.
func (s *slots) offer(l *lease, now time.Time) {
	if !l.isUnconfirmed && s.running[l.leased.GetSubject()] == nil {
		l.readySince = now
		s.ready = append(s.ready, l)
	}
}

// giveBack releases a waiting lease.
func (s *slots) giveBack(l *lease) {
	delete(s.waiting, l.leased.GetSubject())
	l.ack.Action = raftlogv1.LeaseAction_LEASE_ACTION_RELEASE
	s.ended = append(s.ended, l)
}

// startReady starts handlers in the free slots. After the stop, it gives all waiting leases back.
func (w *worker) startReady() {
	if w.stopping.Err() != nil {
		for _, l := range w.waiting {
			w.giveBack(l)
		}
	}
	for len(w.ready) > 0 && len(w.running) < w.concurrency {
		l := w.ready[0]
		w.ready[0] = nil
		w.ready = w.ready[1:]
		switch subject := l.leased.GetSubject(); {
		case w.waiting[subject] != l:
		case l.isLost:
			w.giveBack(l)
		default:
			delete(w.waiting, subject)
			w.running[subject] = l
			l.ctx, l.cancel = context.WithCancelCause(w.handlers)
			w.starting <- l
			if w.goroutines < len(w.running) {
				w.goroutines++
				go w.handleAll()
			}
		}
	}
}

// collect takes the leases whose handlers have ended, and fills their slots.
func (w *worker) collect() {
	for len(w.handled) > 0 {
		w.end(<-w.handled)
	}
	w.startReady()
}

func (w *worker) end(l *lease) {
	l.cancel(nil)
	w.pace.ended(l.use)
	w.ended = append(w.ended, l)
	delete(w.running, l.leased.GetSubject())
	if next := w.waiting[l.leased.GetSubject()]; next != nil {
		w.offer(next, time.Now())
	}
}

// awaitQuickHandlers lets the leases of one pull share the next requests. Otherwise the slots drift apart into groups with requests of
// their own. It yields instead of sleeping, because a timer may take a millisecond.
func (w *worker) awaitQuickHandlers() {
	for began := time.Now(); w.pace.isQuick() && len(w.handled) < len(w.running) && time.Since(began) < quickLease; {
		runtime.Gosched()
	}
}

func (w *worker) lose(l *lease) {
	if l.isLost {
		return
	}
	l.isLost = true
	if l.cancel != nil {
		l.cancel(ErrLeaseLost)
	}
	if log := w.logger(&w.lostLeases); log != nil {
		log.Warn("a lease is lost, so its operations may come again", "consumer", w.name, "subject", text.OneLine(l.leased.GetSubject()))
	}
}

// checkTimes cancels the handlers whose leases are about to expire, and gives back the leases that get no slot.
func (w *worker) checkTimes() {
	w.isExtensionDue = true
	now := time.Now()
	for l := range w.held {
		// The wall clock is left out here, because a step of it must not cancel a handler.
		if !l.isUnconfirmed && now.Sub(*l.renewed.Load()) >= l.ageMax() {
			w.lose(l)
		}
	}
	if len(w.ready) == 0 || now.Sub(w.ready[0].readySince) < aheadWaitMax {
		return
	}
	for _, l := range w.ready {
		if w.waiting[l.leased.GetSubject()] == l {
			w.giveBack(l)
		}
	}
	w.ready = nil
	w.pace.stalled()
}

// A report is the content of a request with acknowledgements. It has at most one entry for each lease.
type report struct {
	made             time.Time
	ended, extending []*lease
}

// takeReport returns all that is due.
func (s *slots) takeReport() report {
	r := report{made: time.Now(), ended: s.ended}
	s.ended = nil
	if s.isExtensionDue {
		s.isExtensionDue = false
		for l := range s.held {
			if l.isUnconfirmed || l.needsExtension(r.made) {
				r.extending = append(r.extending, l)
			}
		}
	}
	return r
}

func (r report) acks() []*raftlogv1.Acknowledgement {
	acks := make([]*raftlogv1.Acknowledgement, 0, len(r.ended)+len(r.extending))
	for _, l := range r.ended {
		acks = append(acks, &l.ack)
	}
	for _, l := range r.extending {
		acks = append(acks, &raftlogv1.Acknowledgement{
			Token: l.leased.GetToken(), Action: raftlogv1.LeaseAction_LEASE_ACTION_EXTEND, DoneThrough: l.doneThrough.Load(),
		})
	}
	return acks
}

// reported takes the response to a report.
func (w *worker) reported(r report, response *raftlogv1.AcknowledgeResponse) {
	lost := response.GetLost()
	slices.Sort(lost)
	isLost := func(l *lease) bool {
		_, isFound := slices.BinarySearch(lost, l.leased.GetToken())
		return isFound
	}
	for _, l := range r.ended {
		// Nothing is repeated for a lease without a handler.
		if l.ctx != nil && isLost(l) {
			w.lose(l)
		}
	}
	for _, l := range r.extending {
		l.renewed.Store(&r.made)
		if isLost(l) {
			w.lose(l)
		}
		if l.isUnconfirmed {
			l.isUnconfirmed = false
			w.offer(l, time.Now())
		}
	}
}
