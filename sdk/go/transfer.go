package raftlog

import "time"

const (
	answerBytesMin     = 8 << 10
	answerBytesAtFirst = 256 << 10
	answerBytesMax     = 4 << 20
	// The limit of an answer grows by at most this factor at a time, and shrinks by it after an answer that has not arrived.
	answerBytesStep = 4
	// An answer should arrive within answerTimeMax, and before its leases need an extension.
	answerTimeMax = 2 * time.Second
	// If a pull fails this long after its wait, its answer was probably on its way.
	answerOverdue = 250 * time.Millisecond
	// After a slow answer, the next gets slackFactor times as long, at most slackMax. That is enough for the largest on a slow link.
	slackFactor = 2
	slackMax    = 2 * time.Minute
)

// A transfer fits pulls to the speed of the link. It is pure.
type transfer struct {
	// bytes is the limit of an answer.
	bytes int
	// slack adds to the time limit of a pull, because a single operation cannot be made smaller.
	slack time.Duration
}

func newTransfer() transfer {
	return transfer{bytes: answerBytesAtFirst}
}

// answered takes the size of an answer, and the time since its pull was sent. If the pull has waited, the limit shrinks for no reason,
// and the next answers restore it.
func (t *transfer) answered(bytes int, took, leaseTimeout time.Duration) {
	speedUp := min(answerTimeMax, leaseTimeout/extensionsPerTimeout).Seconds() / max(took, 1).Seconds()
	t.slack = 0
	if speedUp < 1 && bytes > answerBytesMin {
		t.bytes = max(int(float64(bytes)*speedUp), answerBytesMin)
		t.slack = min(slackFactor*took, slackMax)
	} else {
		t.bytes = max(t.bytes, int(min(float64(bytes)*speedUp, float64(t.bytes*answerBytesStep))))
	}
	t.bytes = min(t.bytes, answerBytesMax)
}

// unanswered takes a pull that has ended without a word from the cluster.
func (t *transfer) unanswered(took, wait time.Duration) {
	if took >= wait+answerOverdue {
		t.bytes = max(t.bytes/answerBytesStep, answerBytesMin)
		t.slack = min(slackFactor*took, slackMax)
	}
}
