package main

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"iter"
	"math/rand/v2"
	"strconv"
)

const (
	eventBytesMin = 300
	longSubject   = "orders/long"
	// eventFields follows the random part of an event.
	eventFields = `","type":"item-added","currency":"EUR","warehouse":"north","note":"`
	// eventNote is repeated and cut to fill the rest.
	eventNote = "Please leave the parcel with the neighbours on the second floor if nobody is at home, and send a message when it has arrived there. "
)

// eventRandomBytes makes about a fifth of an event random digits.
func eventRandomBytes() int { return 32 * *eventBytes / eventBytesMin }

// A subjectEvent is a JSON object that begins with its subject and its version, which counts the events of the subject from 1.
type subjectEvent struct {
	subject string
	version int
	data    []byte
}

// A loadedSubject is the result of a load.
type loadedSubject struct {
	// version is that of the last event.
	version int
	// position is the store's value for a condition.
	position uint64
}

// subjectName has an ID that looks random, is as long as a UUID, and is the same in every process.
func subjectName(number int) string {
	hash := sha256.Sum256([]byte(strconv.Itoa(number)))
	return "orders/" + hex.EncodeToString(hash[:18])
}

func appendEventStart(data []byte, subject string, version int) []byte {
	data = append(data, `{"subject":"`...)
	data = append(data, subject...)
	data = append(data, `","version":`...)
	data = strconv.AppendInt(data, int64(version), 10)
	return append(data, `,"id":"`...)
}

func newEvent(subject string, version int, random []byte) subjectEvent {
	const end = `"}`
	data := appendEventStart(make([]byte, 0, *eventBytes), subject, version)
	data = hex.AppendEncode(data, random)
	data = append(data, eventFields...)
	for rest := *eventBytes - len(end) - len(data); rest > 0; rest -= len(eventNote) {
		data = append(data, eventNote[:min(rest, len(eventNote))]...)
	}
	return subjectEvent{subject: subject, version: version, data: append(data, end...)}
}

// apply fails unless the data are the next event of the subject.
func (l *loadedSubject) apply(subject string, data []byte) error {
	l.version++
	var start [eventBytesMin]byte
	if len(data) != *eventBytes || !bytes.HasPrefix(data, appendEventStart(start[:0], subject, l.version)) {
		return fmt.Errorf("a load returned %.100q as event %d of %s", data, l.version, subject)
	}
	return nil
}

// eventBatches yields the first events of all subjects, then the second, and so on, so that the events of a subject lie far apart.
func eventBatches(names []string, versions int) iter.Seq[[]subjectEvent] {
	return func(yield func([]subjectEvent) bool) {
		source := rand.NewChaCha8([32]byte{})
		random := make([]byte, eventRandomBytes())
		count := len(names) * versions
		batchEvents := max(1, batchBytes / *eventBytes)
		for first := 0; first < count; first += batchEvents {
			var batch []subjectEvent
			for number := first; number < min(first+batchEvents, count); number++ {
				_, _ = source.Read(random) // It never fails.
				batch = append(batch, newEvent(names[number%len(names)], number/len(names)+1, random))
			}
			if !yield(batch) {
				return
			}
		}
	}
}
