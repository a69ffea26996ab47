package raftlog

import (
	"context"
	"testing"
	"time"
)

// nearDeadline always has the same time left, until its context ends.
type nearDeadline struct{ context.Context }

func (nearDeadline) Deadline() (time.Time, bool) { return time.Now().Add(190 * time.Millisecond), true }

func TestRejectedAppendIsNotRetriedAtTheLastMoment(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(context.Background(), delayMax+100*time.Millisecond)
	defer cancel()
	tries := attempts{appends: true, addresses: 1, delays: 10}
	err := tries.retry(nearDeadline{ctx}, &Client{open: context.Background()}, &failure{class: temporary})
	if err == nil || err.Outcome != NotAppended {
		t.Fatalf("the call ends with %v", err)
	}
	equal(t, tries.timeNeeded(delayMax), rejectedAttemptMin)
	tries.next(&failure{class: lost}, 0)
	equal(t, tries.timeNeeded(delayMax), attemptMin)
}
