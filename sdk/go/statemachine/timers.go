package statemachine

import (
	"cmp"
	"container/heap"
	"encoding/hex"
	"hash/fnv"
	"strconv"
	"strings"
	"time"
)

// Timers are the deadlines of a [State]. They are part of the replicated state: each fires once, before the same operation on every
// member, and survives restarts and failovers. A timer fires by a call of [Firer.Fire], before the first operation whose time has reached
// its deadline. Timers with the same deadline fire in the order of their keys.
//
// A state also emits its outputs here, see [Timers.Emit].
//
// Use them only during the call of Apply or Fire that they were passed to.
type Timers struct {
	now     time.Time
	canFire bool
	byKey   map[string]*timer
	queue   timerQueue
	outputs outputQueue
	// cause is the operation or timer that is being handled, in the same form as in the SDKs for Rust and Python.
	cause string
	// mayRecur is set if a restored cluster may handle it again, at another time.
	mayRecur bool
	// emitted is the number of its outputs.
	emitted int
}

type timer struct {
	Key string `json:"key"`
	// AtMicros is the deadline in Unix time, and never 0.
	AtMicros uint64 `json:"at_micros"`
	// Origin is a hash of the cause that has set the timer, if that may recur, because the deadline then differs.
	Origin string `json:"origin,omitempty"`
	// place is the index in the queue.
	place int
}

// Now returns the time of the operation that is being applied. In Fire, that may be well after the deadline.
func (t *Timers) Now() time.Time { return t.now }

// Set sets the timer with this key to fire after a duration from [Timers.Now], see [Timers.SetAt].
func (t *Timers) Set(key string, after time.Duration) { t.SetAt(key, t.now.Add(after)) }

// SetAt sets the deadline of the timer with this key, and replaces its previous deadline. The deadline is rounded down to microseconds,
// and is at least a microsecond after [Timers.Now]. Bytes of the key that are not UTF-8 become U+FFFD.
//
// It panics if the state is no [Firer].
func (t *Timers) SetAt(key string, at time.Time) {
	if !t.canFire {
		panic("statemachine: a state that sets timers needs the method Fire(key string, timers *Timers)")
	}
	var origin string
	if t.mayRecur {
		hash := fnv.New64a()
		hash.Write([]byte(t.cause))
		origin = hex.EncodeToString(hash.Sum(nil))
	}
	t.set(validKey(key), max(uint64(microsOf(at)), uint64(microsOf(t.now))+1), origin)
}

// Cancel removes the timer with this key, if there is one.
func (t *Timers) Cancel(key string) {
	if found := t.byKey[validKey(key)]; found != nil {
		heap.Remove(&t.queue, found.place)
		delete(t.byKey, found.Key)
	}
}

// validKey returns the key as a snapshot would restore it.
func validKey(key string) string { return strings.ToValidUTF8(key, "\ufffd") }

func (t *Timers) set(key string, atMicros uint64, origin string) {
	if found := t.byKey[key]; found != nil {
		found.AtMicros = atMicros
		found.Origin = origin
		heap.Fix(&t.queue, found.place)
		return
	}
	if t.byKey == nil {
		t.byKey = map[string]*timer{}
	}
	t.byKey[key] = &timer{Key: key, AtMicros: atMicros, Origin: origin}
	heap.Push(&t.queue, t.byKey[key])
}

// takeDue removes the first timer if its deadline is reached.
func (t *Timers) takeDue() (key string, isDue bool) {
	if len(t.queue) == 0 || t.queue[0].AtMicros > uint64(microsOf(t.now)) {
		return "", false
	}
	key = t.queue[0].Key
	// New deadlines are in the future, so a key fires only once with each.
	t.cause = key + "@" + cmp.Or(t.queue[0].Origin, strconv.FormatUint(t.queue[0].AtMicros, 10))
	t.mayRecur = true
	t.emitted = 0
	t.Cancel(key)
	return key, true
}

// beginOperation makes the operation the cause of the next outputs and timers.
func (t *Timers) beginOperation(operation Operation) {
	t.cause = operation.ID()
	t.mayRecur = operation.DerivedID != ""
	t.emitted = 0
}

func firingOrder(a, b *timer) int {
	return cmp.Or(cmp.Compare(a.AtMicros, b.AtMicros), strings.Compare(a.Key, b.Key))
}

// timerQueue implements heap.Interface.
type timerQueue []*timer

func (q timerQueue) Len() int           { return len(q) }
func (q timerQueue) Less(i, j int) bool { return firingOrder(q[i], q[j]) < 0 }

func (q timerQueue) Swap(i, j int) {
	q[i], q[j] = q[j], q[i]
	q[i].place = i
	q[j].place = j
}

func (q *timerQueue) Push(value any) {
	added := value.(*timer)
	added.place = len(*q)
	*q = append(*q, added)
}

func (q *timerQueue) Pop() any {
	at := len(*q) - 1
	last := (*q)[at]
	(*q)[at] = nil
	*q = (*q)[:at]
	return last
}
