package raftlog

import (
	"log/slog"
	"sync"
	"time"
)

// A worker logs at most linesPerPeriod lines of one kind in each logPeriod.
const (
	linesPerPeriod = 10
	logPeriod      = 10 * time.Second
)

// A logLimit counts the lines of one kind.
type logLimit struct {
	mu             sync.Mutex
	periodBegan    time.Time
	lines, omitted int
}

// admit reports whether to log a line, and how many were omitted since the last.
func (l *logLimit) admit(now time.Time) (omitted int, isAdmitted bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now.Sub(l.periodBegan) >= logPeriod {
		l.periodBegan = now
		l.lines = 0
	}
	if l.lines == linesPerPeriod {
		l.omitted++
		return 0, false
	}
	l.lines++
	omitted = l.omitted
	l.omitted = 0
	return omitted, true
}

// logger returns the logger for one line, or nil if there were too many of its kind.
func (w *worker) logger(kind *logLimit) *slog.Logger {
	switch omitted, isAdmitted := kind.admit(time.Now()); {
	case !isAdmitted:
		return nil
	case omitted > 0:
		return w.client.options.log().With("omitted", omitted)
	}
	return w.client.options.log()
}
