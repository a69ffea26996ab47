package raftlog

import (
	"context"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

const (
	delayMin = 20 * time.Millisecond
	delayMax = 400 * time.Millisecond
	// attemptMin is the least time for which a retry begins. With less, it would only turn a known outcome into an unknown one.
	attemptMin = 25 * time.Millisecond
	// A rejected append is retried only if rejectedAttemptMin, or a shorter delay once more, is left for the response.
	rejectedAttemptMin = 200 * time.Millisecond
	// A planned change of leader takes a moment, in which deliveries pause. So for about two seconds, the delay of a call about consumers
	// does not grow.
	promptDelay      = 50 * time.Millisecond
	promptRetriesMax = 60
)

// attempts decides after each failed attempt of a call whether to retry, and with which error the call ends.
type attempts struct {
	// action completes "cannot".
	action  string
	appends bool
	// addresses is the number of addresses that the call can try.
	addresses int
	// promptRetries is the number of further retries for lack of a leader that come after promptDelay.
	promptRetries int

	// maybeAppended is set by an attempt with an unknown outcome. A later refusal does not change that.
	maybeAppended bool
	// last is the latest failure with a reason, which says more than a broken connection, or else the latest failure.
	last *failure
	// unreached counts attempts that reached no node, unusable those in a row at unusable addresses, and delays the pauses.
	unreached, unusable, delays int
}

// next records a failure, and returns whether to retry and after which delay. It is pure; random is in [0, 1).
func (a *attempts) next(f *failure, random float64) (delay time.Duration, retry bool) {
	if f.class != unusable {
		a.unusable = 0
	}
	retry = true
	switch f.class {
	case unusable:
		a.unusable++
		retry = a.unusable < a.addresses
	case refused:
		retry = false
	case decided:
		a.maybeAppended = false
		retry = false
	case lost, forgotten:
		a.maybeAppended = a.appends
		retry = f.class == lost
	}
	if !retry || f.reason != "" || a.last == nil || a.last.reason == "" {
		a.last = f
	}
	if f.class == unreached || f.class == unusable {
		// The other addresses are tried at once.
		if a.unreached++; a.unreached%a.addresses != 0 {
			return 0, retry
		}
	}
	full := promptDelay
	if a.promptRetries > 0 && (f.reason == ReasonNoLeader || f.reason == reasonNoReplicator) {
		a.promptRetries--
	} else {
		full = min(delayMin<<min(a.delays, 16), delayMax)
		a.delays++
	}
	return full/2 + time.Duration(random*float64(full/2)), retry
}

// retry records a failure and waits for the next attempt. It returns nil, or else the error that ends the call.
func (a *attempts) retry(ctx context.Context, c *Client, f *failure) *Error {
	delay, retry := a.next(f, rand.Float64())
	if !retry {
		return a.error(nil)
	}
	c.waitFor(ctx, time.After(delay))
	// The timer may be late, so only the time that is left after it counts.
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) < a.timeNeeded(delay) {
		c.waitFor(ctx, nil)
	}
	if ended := c.ended(ctx); ended != nil {
		return a.error(ended)
	}
	return nil
}

// timeNeeded is the least time that has to be left for an attempt after this delay.
func (a *attempts) timeNeeded(delay time.Duration) time.Duration {
	if !a.appends || a.maybeAppended {
		return attemptMin
	}
	return max(attemptMin, min(delay, rejectedAttemptMin))
}

// waitFor returns when the timer is due, or the call has ended.
func (c *Client) waitFor(ctx context.Context, due <-chan time.Time) {
	select {
	case <-due:
	case <-ctx.Done():
	case <-c.open.Done():
	}
}

// error describes the end of the call. ended is the error of the context or ErrClosed, and nil if the last failure was final.
func (a *attempts) error(ended error) *Error {
	e := &Error{Outcome: NotAppended, causes: []error{ended}}
	var parts []string
	var advice string
	if ended != nil {
		parts = append(parts, ended.Error())
	}
	if last := a.last; last != nil {
		e.Reason = last.reason
		advice = last.advice()
		e.causes = append(e.causes, last.err)
		if !a.maybeAppended {
			// Details would suggest that nothing was appended.
			e.causes = append(e.causes, last.details())
		}
		if ended != nil {
			parts = append(parts, "last "+last.String())
		} else {
			parts = append(parts, last.String())
		}
	}
	if a.maybeAppended {
		e.Outcome = Unknown
		advice = "the operations may have been appended, check the log before you append them again"
	} else if a.appends {
		parts = append(parts, "nothing was appended")
	}
	if advice == "" && ended == context.DeadlineExceeded {
		advice = "see `raftctl status`"
	}
	if advice != "" {
		parts = append(parts, advice)
	}
	e.message = "cannot " + a.action + ": " + strings.Join(parts, "; ")
	e.causes = slices.DeleteFunc(e.causes, func(err error) bool { return err == nil })
	return e
}
