package main

import (
	"encoding/json"
	"testing"
)

func TestALoadAcceptsOnlyTheNextEventOfItsSubject(t *testing.T) {
	random := make([]byte, eventRandomBytes())
	for _, subject := range []string{subjectName(0), longSubject} {
		first := newEvent(subject, 1, random).data
		if err := new(loadedSubject).apply(subject, first); err != nil || !json.Valid(first) {
			t.Errorf("%s is invalid: %v", first, err)
		}
		for _, wrong := range [][]byte{first[:*eventBytes-1], newEvent(subject, 10, random).data, newEvent(subjectName(1), 1, random).data} {
			if new(loadedSubject).apply(subject, wrong) == nil {
				t.Errorf("%s was accepted as the first event of %s", wrong, subject)
			}
		}
	}
}
