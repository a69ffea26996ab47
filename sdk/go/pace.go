package raftlog

import "time"

const (
	// After leaseUseMax, a worker gives the rest of a lease back. So other queues get a slot, and a crash repeats little.
	leaseUseMax = time.Second
	// Leases begin with operationsAtFirst, and grow by at most operationsGrowth at a time.
	operationsAtFirst = 2
	operationsGrowth  = 8
	// Handlers that end within this time are quicker than a request.
	quickLease = 200 * time.Microsecond
	// Beyond its slots, a worker pulls the quick leases that one goroutine would finish within aheadTime, and at most aheadGrowth times as
	// many as its last pull has got.
	aheadTime   = 4 * time.Millisecond
	aheadGrowth = 4
	// With this many leases ahead, pullsPerWindow pulls share them, so that the cluster serves one while the handlers work on the other.
	overlapAheadMin = 256
	pullsPerWindow  = 2
)

// A leaseUse is what a handler has made of a lease.
type leaseUse struct {
	// done is the number of operations.
	done int
	took time.Duration
	// isCutShort says that operations were left at leaseUseMax.
	isCutShort bool
}

// A pace fits pulls to the speed of the handlers, so that they neither wait for operations nor leave many unused. It is pure.
type pace struct {
	// operations is the size of a lease to ask for, and ahead the number of leases beyond the slots.
	operations, operationsMax, ahead int
	// isLimited says that the consumer has a limit. A lease that waited here would take the share of another worker.
	isLimited bool
	// typical is the time that a lease takes; 0 if unknown.
	typical time.Duration
	// The number and the total time of the leases that have ended since the last answer.
	leases int
	took   time.Duration
}

func newPace(operationsMax int) pace {
	return pace{operations: min(operationsAtFirst, operationsMax), operationsMax: operationsMax}
}

func (p *pace) ended(use leaseUse) {
	p.leases++
	p.took += use.took
	if !use.isCutShort && use.done < p.operations {
		// A lease that was not full says nothing about the subjects that have a backlog.
		return
	}
	fitting := int64(time.Duration(use.done)*leaseUseMax/max(use.took, 1)) + 1
	p.operations = int(min(fitting, int64(min(p.operations*operationsGrowth, p.operationsMax))))
}

// answered takes the number of leases that a pull has got.
func (p *pace) answered(leases int) {
	if p.leases > 0 {
		p.typical = max(p.took/time.Duration(p.leases), 1)
	}
	p.leases = 0
	p.took = 0
	p.ahead = 0
	if p.isQuick() && !p.isLimited {
		p.ahead = min(int(aheadTime/p.typical), leases*aheadGrowth, countMax)
	}
}

// pullLeases is the most leases that one pull asks for.
func (p *pace) pullLeases(concurrency int) int {
	window := concurrency + p.ahead
	if p.ahead >= overlapAheadMin {
		return window / pullsPerWindow
	}
	return min(window, countMax)
}

// stalled says that leases have waited for a slot in vain. Handlers that do not end give no other sign of that.
func (p *pace) stalled() {
	*p = pace{operations: p.operations, operationsMax: p.operationsMax}
}

func (p *pace) isQuick() bool {
	return p.typical > 0 && p.typical < quickLease
}
