package main

import (
	"context"
	"errors"

	raftlog "raftlog.io/sdk/go"
)

var errRefused = errors.New("refused")

type givenCondition struct {
	raftlog.Filter
	Subject        *string
	All            bool
	UnchangedSince uint64 `json:"unchanged_since"`
}

func (c givenCondition) option() raftlog.AppendOption {
	switch {
	case c.Subject != nil:
		return raftlog.IfUnchanged(*c.Subject, c.UnchangedSince)
	case c.All:
		return raftlog.IfAllUnchanged(c.UnchangedSince)
	default:
		return raftlog.IfFilterUnchanged(c.Filter, c.UnchangedSince)
	}
}

func (c call) command(ctx context.Context, client *raftlog.Client, filter raftlog.Filter) object {
	if c.Subject != "" {
		filter = raftlog.OnSubject(c.Subject)
	}
	var options []raftlog.CommandOption
	if c.Attempts != nil {
		options = append(options, raftlog.WithAttempts(*c.Attempts))
	}
	seen := [][]uint64{}
	result, err := client.Command(ctx, filter, func(history []raftlog.Operation) ([]raftlog.NewOperation, error) {
		indexes := []uint64{}
		for _, operation := range history {
			indexes = append(indexes, operation.Index)
		}
		seen = append(seen, indexes)
		switch {
		case len(history) < c.Limit:
			return c.toAppend(), nil
		case c.Refuse:
			return nil, errRefused
		}
		return nil, nil
	}, options...)
	answer := object{}
	switch {
	case err == errRefused:
		answer["error"] = "REFUSED"
	case err != nil:
		answer = c.failure(err)
	case len(result.Operations) > 0:
		answer["first_index"] = result.FirstIndex
	}
	answer["seen"] = seen
	return answer
}
