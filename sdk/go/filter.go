package raftlog

import (
	"errors"
	"fmt"
	"slices"

	"raftlog.io/sdk/go/internal/tags"
	"raftlog.io/sdk/go/raftlogv1"
)

const filtersMax = 64

// A Filter selects the operations of a command or a condition. Its fields are those of a [Selection], and at least one is required.
type Filter struct {
	Subjects, Prefixes []string
	Tags               [][]string
}

// OnSubject returns the filter for the operations of one subject.
func OnSubject(subject string) Filter { return Filter{Subjects: []string{subject}} }

// Filter returns the subjects, prefixes and tags, for [IfFilterUnchanged].
func (s Selection) Filter() Filter {
	return Filter{Subjects: s.Subjects, Prefixes: s.Prefixes, Tags: s.Tags}
}

func (f Filter) selection() Selection {
	return Selection{Subjects: f.Subjects, Prefixes: f.Prefixes, Tags: f.Tags}
}

func (f Filter) isEmpty() bool {
	return len(f.Subjects)+len(f.Prefixes)+len(f.Tags) == 0
}

// onlySubject returns the subject that all selected operations have, or "".
func (f Filter) onlySubject() string {
	if len(f.Subjects) != 1 || len(f.Prefixes) > 0 {
		return ""
	}
	return f.Subjects[0]
}

func (f Filter) check() error {
	isInvalid := func(text string) bool { return !isText(text, subjectBytesMax) }
	if count := len(f.Subjects) + len(f.Prefixes); count > filtersMax {
		return fmt.Errorf("there are %d subjects and prefixes: at most %d are allowed", count, filtersMax)
	}
	if slices.ContainsFunc(f.Subjects, isInvalid) || slices.ContainsFunc(f.Prefixes, isInvalid) {
		return fmt.Errorf("a subject or prefix must have 1 to %d bytes of UTF-8", subjectBytesMax)
	}
	return tags.CheckAlternatives(f.Tags)
}

// checkGuard checks a filter that is to become a condition.
func (f Filter) checkGuard() error {
	if f.isEmpty() {
		return errors.New("the filter is empty: give subjects, prefixes or tags, or append with IfAllUnchanged")
	}
	return f.check()
}

// condition shares no memory with the filter. For one subject, it has the form that every server knows.
func (f Filter) condition(since uint64) *raftlogv1.Condition {
	if subject := f.onlySubject(); subject != "" && len(f.Tags) == 0 {
		return &raftlogv1.Condition{Subject: subject, UnchangedSince: since}
	}
	return &raftlogv1.Condition{
		Subjects:       slices.Clone(f.Subjects),
		Prefixes:       slices.Clone(f.Prefixes),
		Tags:           tags.JoinEach(f.Tags),
		UnchangedSince: since,
	}
}
