//go:build !any_sdk

package main

import "testing"

func TestEachEntityHasItsNumberOfEventsAndLaterEventsHaveOthers(t *testing.T) {
	*storedEvents = 1000
	events := map[string]int{}
	for number := range 2 * *storedEvents {
		event := enrolment(number)
		for _, name := range append(event.tags, event.subject) {
			events[name]++
		}
	}
	for _, kind := range []entityKind{enrolments, students, courses, correlations} {
		for entity := range kind.count() {
			if got := events[kind.name(entity)]; got != kind.events {
				t.Fatalf("%s has %d events", kind.name(entity), got)
			}
		}
	}
}

func TestWrongReadsOfACommandAreNoticed(t *testing.T) {
	*storedEvents = 1000
	l := newLedger(students, 0)
	for at, step := range []struct {
		read    int
		isRight bool
	}{{4, false}, {7, true}, {7, false}, {9, false}, {8, true}} {
		if err := l.record(0, step.read); (err == nil) != step.isRight {
			t.Error(at, err)
		}
	}
	if _, err := countEvents([]taggedEvent{enrolment(0)}, "student:other"); err == nil {
		t.Error("an event of another student was counted")
	}
}
