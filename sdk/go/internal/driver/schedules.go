package main

import (
	"context"
	"time"

	raftlog "raftlog.io/sdk/go"
)

type givenOperation struct {
	Data, Subject string
	Headers       map[string]string
	Tags          []string
	Schedule      *struct {
		Name    string
		Cancel  bool
		AfterMs int64  `json:"after_ms"`
		AtMs    *int64 `json:"at_ms"`
	}
}

func (o givenOperation) plain() raftlog.NewOperation {
	return raftlog.NewOperation{Data: []byte(o.Data), Subject: o.Subject, Headers: o.Headers, Tags: o.Tags}
}

func (o givenOperation) due() raftlog.ScheduleTime {
	if at := o.Schedule.AtMs; at != nil {
		return raftlog.At(time.UnixMilli(*at))
	}
	return raftlog.After(time.Duration(o.Schedule.AfterMs) * time.Millisecond)
}

func (o givenOperation) toAppend() raftlog.NewOperation {
	switch {
	case o.Schedule == nil:
		return o.plain()
	case o.Schedule.Cancel:
		return raftlog.ScheduleCancellation(o.Subject, o.Schedule.Name)
	default:
		return raftlog.Scheduled(o.plain(), o.Schedule.Name, o.due())
	}
}

func (c call) schedules(ctx context.Context, client *raftlog.Client) (object, error) {
	query := &raftlog.ScheduleQuery{Subject: c.Subject, Limit: uint32(c.Count)}
	if len(c.Prefixes) > 0 {
		query.Prefix = c.Prefixes[0]
	}
	listed := []object{}
	for query != nil {
		page, err := client.Schedules(ctx, *query)
		if err != nil {
			return nil, err
		}
		for _, schedule := range page.Schedules {
			listed = append(listed, describeSchedule(schedule))
		}
		query = page.Next
	}
	return object{"schedules": listed}, nil
}

func describeSchedule(s raftlog.PendingSchedule) object {
	return object{"subject": s.Subject, "name": s.Name, "due_time_ms": s.DueTime.UnixMilli(), "index": s.Index}
}
