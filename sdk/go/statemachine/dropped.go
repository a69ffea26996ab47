package statemachine

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
)

const (
	// acceptVariable has further names as in [DropAccepter], separated by commas.
	acceptVariable = "STATE_MACHINE_ACCEPT_DROPPED"
	// The limits of the protocol for dropped fields.
	droppedMax   = 16
	nameBytesMax = 64
)

var notInName = regexp.MustCompile(`[^A-Za-z0-9_.-]|^$`)

// A DropAccepter is a [State] that has given up fields of earlier versions on purpose. [InMemory] reports all other stored values that a
// restore drops, and the operator then pauses the rollout.
type DropAccepter interface {
	// AcceptDropped returns the names of those fields in JSON, at any depth. "*" accepts all.
	AcceptDropped() []string
}

// unaccepted returns the fields that have to be reported.
func unaccepted(fields []string, state State) []string {
	accepted := strings.Fields(strings.ReplaceAll(os.Getenv(acceptVariable), ",", " "))
	if accepter, ok := state.(DropAccepter); ok {
		accepted = append(accepted, accepter.AcceptDropped()...)
	}
	var names []string
	for _, field := range fields {
		name := notInName.ReplaceAllString(field, "_")
		name = name[:min(len(name), nameBytesMax)]
		if !slices.ContainsFunc(accepted, func(it string) bool { return it == "*" || it == field || it == name }) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	names = slices.Compact(names)
	return slices.Clone(names[:min(len(names), droppedMax)])
}

// droppedFields compares the JSON of a stored state with that of the restored state. Empty values do not count, and neither do values that
// have moved to another place. The SDKs for Rust and Python have the same rules.
func droppedFields(stored, restored json.RawMessage) (fields []string) {
	moved := map[string]int{}
	eachDifference(restored, stored, "state", func(field string, part any) {
		var found content
		found.add(field, part)
		for _, text := range slices.Concat(found.values, found.keys) {
			moved[text]++
		}
	})
	eachDifference(stored, restored, "state", func(field string, part any) {
		if isEmpty(part) {
			return
		}
		var found content
		found.add(field, part)
		texts := found.values
		if len(texts) == 0 {
			texts = found.keys
		}
		for _, text := range texts {
			if moved[text] == 0 {
				fields = append(fields, field)
				return
			}
			moved[text]--
		}
	})
	return fields
}

// eachDifference visits the parts of own that other does not have at the same place. It decodes a level at a time, to save memory.
func eachDifference(own, other json.RawMessage, field string, visit func(field string, part any)) {
	if bytes.Equal(own, other) {
		return
	}
	var ownFields, otherFields map[string]json.RawMessage
	var ownItems, otherItems []json.RawMessage
	var part any
	switch {
	case json.Unmarshal(other, &otherFields) == nil && otherFields != nil && json.Unmarshal(own, &ownFields) == nil && len(ownFields) > 0:
		for _, name := range slices.Sorted(maps.Keys(ownFields)) {
			eachDifference(ownFields[name], otherFields[name], name, visit)
		}
	case json.Unmarshal(other, &otherItems) == nil && json.Unmarshal(own, &ownItems) == nil && len(ownItems) > 0 && len(ownItems) == len(otherItems):
		for at, item := range ownItems {
			eachDifference(item, otherItems[at], field, visit)
		}
	case json.Unmarshal(own, &part) == nil:
		visit(field, part)
	}
}

// content is the information in a part of a state, without its structure.
type content struct {
	values []string
	// keys are those of empty values. In a set, they are all the information.
	keys []string
}

func (c *content) add(key string, value any) {
	if isEmpty(value) {
		c.keys = append(c.keys, strings.ToLower(key))
		return
	}
	switch value := value.(type) {
	case map[string]any:
		for name, inner := range value {
			c.add(name, inner)
		}
	case []any:
		for _, inner := range value {
			c.add("", inner)
		}
	default:
		c.values = append(c.values, fmt.Sprint(value))
	}
}

func isEmpty(value any) bool {
	switch value := value.(type) {
	case map[string]any:
		return len(value) == 0
	case []any:
		return len(value) == 0
	}
	return value == nil || value == false || value == 0.0 || value == ""
}
