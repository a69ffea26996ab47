package raftlog

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
)

const (
	defaultCommandAttempts = 64
	// The wait after a conflict is random, up to a limit that doubles from conflictDelayMin to conflictDelayMax.
	conflictDelayMin = 2 * time.Millisecond
	conflictDelayMax = 250 * time.Millisecond
)

// A Decider gets all operations that the filter of a command selects, in order, and returns those to append, or none. It is called again
// after a conflict, so it should have no other effects, and must not change the data, headers or tags that it gets.
type Decider func(history []Operation) ([]NewOperation, error)

// A CommandResult says what a command has appended.
type CommandResult struct {
	// Receipt is zero if nothing was appended.
	Receipt
	// Operations are those of the last decision.
	Operations []NewOperation
}

// A CommandOption changes one call of [Client.Command]: [WithAttempts], [WithIdempotencyKey] or [WaitForResults].
type CommandOption interface{ applyTo(*command) }

func (o AppendOption) applyTo(c *command) { c.options = append(c.options, o) }

type attemptsOption int

func (o attemptsOption) applyTo(c *command) { c.attemptsMax = int(o) }

// WithAttempts sets how often a command may decide and append. The default is 64.
func WithAttempts(attempts int) CommandOption { return attemptsOption(attempts) }

// Command reads the operations that the filter selects, calls decide with them, and appends its operations as a whole, on the condition
// that the filter has selected no further operation meanwhile. If the filter has one subject and no prefixes, operations and schedules
// without a subject get that subject.
//
// After a conflict, it waits briefly, reads what is new, and calls decide again. When the attempts are used up or the context ends, it
// fails with the last conflict, such as a [*ConditionFailedError]. Without a deadline, each read and append has the timeout of the client.
//
// An error of decide is returned as it is, and means that nothing was appended. All others are those of [Client.Read] and
// [Client.AppendAll]. An append whose outcome is [Unknown] ends the command.
func (c *Client) Command(ctx context.Context, filter Filter, decide Decider, opts ...CommandOption) (CommandResult, error) {
	cmd := command{client: c, filter: filter, attemptsMax: defaultCommandAttempts}
	for _, option := range opts {
		option.applyTo(&cmd)
	}
	if problem := cmd.check(decide); problem != nil {
		return CommandResult{}, invalid("run the command", ReasonInvalidRequest, problem)
	}
	for {
		if err := cmd.catchUp(ctx); err != nil {
			return CommandResult{}, cmd.explain(ctx, err)
		}
		decided, err := decide(slices.Clone(cmd.history.Operations))
		if err != nil || len(decided) == 0 {
			return CommandResult{}, err
		}
		operations := withSubject(decided, filter.onlySubject())
		receipt, err := c.AppendAll(ctx, operations, append(cmd.options, IfFilterUnchanged(filter, cmd.history.SearchedThrough))...)
		if err == nil {
			return CommandResult{Receipt: receipt, Operations: operations}, nil
		}
		if !cmd.recordConflict(err) {
			return CommandResult{}, cmd.explain(ctx, err)
		}
		if cmd.conflicts == cmd.attemptsMax {
			return CommandResult{}, cmd.gaveUp(nil)
		}
		c.waitFor(ctx, time.After(rand.N(conflictDelayLimit(cmd.conflicts))))
	}
}

// A command is a call of [Client.Command] in progress.
type command struct {
	client      *Client
	filter      Filter
	options     []AppendOption
	attemptsMax int

	// history is what has been read so far.
	history      History
	conflicts    int
	lastConflict *Error
}

func (c *command) check(decide Decider) error {
	var given submission
	given.apply(c.options)
	switch {
	case decide == nil || c.attemptsMax < 1:
		return errors.New("it needs a function, and at least 1 attempt")
	case len(given.message.Conditions) > 0 || given.problem != nil:
		// No further attempt could make it hold.
		return errors.New("it takes no condition: add what the decision depends on to the filter")
	}
	return c.filter.checkGuard()
}

// catchUp reads what the history lacks. If some of that has expired, it reads all again.
func (c *command) catchUp(ctx context.Context) error {
	selection := c.filter.selection()
	selection.From = c.history.SearchedThrough + 1
	selection.ExpiredThrough = c.history.ExpiredThrough
	selection.ExpiryChecksum = c.history.ExpiryChecksum
	read, err := c.client.Read(ctx, selection)
	if _, hasExpired := errors.AsType[*ExpiredError](err); hasExpired {
		c.history = History{}
		read, err = c.client.Read(ctx, c.filter.selection())
	}
	if err != nil {
		return err
	}
	if len(c.history.Operations) > 0 {
		read.Operations = append(c.history.Operations, read.Operations...)
	}
	read.SearchedThrough = max(read.SearchedThrough, c.history.SearchedThrough)
	c.history = read
	return nil
}

// recordConflict reports whether the error of an append allows another attempt.
func (c *command) recordConflict(err error) bool {
	failed, ok := errors.AsType[*Error](err)
	if !ok || failed.Outcome != NotAppended || (failed.Reason != ReasonConditionFailed && failed.Reason != ReasonConditionTooOld) {
		return false
	}
	c.conflicts++
	c.lastConflict = failed
	if failed.Reason == ReasonConditionTooOld {
		c.history = History{}
	}
	return true
}

// explain returns the last conflict instead of an error that only says that the time is up, and that nothing was appended.
func (c *command) explain(ctx context.Context, err error) error {
	if ended := c.client.ended(ctx); c.lastConflict != nil && ended != nil && errors.Is(err, ended) && OutcomeOf(err) == NotAppended {
		return c.gaveUp(ended)
	}
	return err
}

// gaveUp returns the last conflict. ended is why the call may not go on, or nil.
func (c *command) gaveUp(ended error) *Error {
	e := *c.lastConflict
	e.message += fmt.Sprintf("; the command ended after attempt %d", c.conflicts)
	if ended != nil {
		e.message += fmt.Sprintf(" (%v)", ended)
		e.causes = append(slices.Clip(e.causes), ended)
	}
	e.message += ": try again later, or narrow its filter"
	return &e
}

// conflictDelayLimit is the longest wait after this number of conflicts, which is at least 1.
func conflictDelayLimit(conflicts int) time.Duration {
	return min(conflictDelayMin<<min(conflicts-1, 16), conflictDelayMax)
}

// withSubject returns a copy in which the operations and schedules without a subject have this one.
func withSubject(operations []NewOperation, subject string) []NewOperation {
	operations = slices.Clone(operations)
	for at, operation := range operations {
		if operation.Subject == "" {
			operations[at].Subject = subject
		} else if name, ok := scheduleWithoutSubject(operation.Subject); ok {
			operations[at].Subject = scheduleSubject(subject, name)
		}
	}
	return operations
}
