package statemachine

import (
	"bytes"
	"encoding"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"unicode/utf8"
)

// checkState finds states that JSON would lose a part of. That would only show at the first restore, as a member that has diverged.
func checkState(t reflect.Type, initial reflect.Value) error {
	if t.Kind() != reflect.Map && t.Kind() != reflect.Pointer {
		return fmt.Errorf("the state has the type %v: pass a map or a pointer to InMemory", t)
	}
	if initial.IsNil() {
		return fmt.Errorf("the state is a nil %v: pass an empty value to InMemory", t)
	}
	if err := checkType(t, t.String(), map[reflect.Type]bool{}); err != nil {
		return fmt.Errorf("a snapshot would not restore the state: %w", err)
	}
	// This also finds cycles, which checkValue would follow for ever.
	if _, err := json.Marshal(initial.Interface()); err != nil {
		return fmt.Errorf("cannot convert the state to JSON: %w", err)
	}
	if err := checkValue(initial, t.String(), initialState); err != nil {
		return fmt.Errorf("a snapshot would not restore the state: %w", err)
	}
	return nil
}

// checkStrings finds strings of a state that are changed in its JSON, which has U+FFFD for each byte that is not UTF-8.
func checkStrings(state reflect.Value, encoded []byte) error {
	if !bytes.Contains(encoded, []byte(`\ufffd`)) && !bytes.Contains(encoded, []byte("\ufffd")) {
		return nil
	}
	return checkValue(state, state.Type().String(), laterState)
}

// A stateKind tells the initial state from later ones. Only in the initial state do the fields that are not saved have to be zero.
type stateKind int

const (
	initialState stateKind = iota
	laterState
)

// checkValue checks a value that the state has at path. Errors show no data.
func checkValue(v reflect.Value, path string, kind stateKind) error {
	t := v.Type()
	if convertsItself(t) {
		return nil
	}
	var err error
	switch t.Kind() {
	case reflect.String:
		if !utf8.ValidString(v.String()) {
			err = fmt.Errorf("%s has a string that is not UTF-8: check the data of clients with utf8.Valid, or keep it as []byte", path)
		}
	case reflect.Pointer:
		if !v.IsNil() {
			err = checkValue(v.Elem(), path, kind)
		}
	case reflect.Slice, reflect.Array:
		for at := 0; err == nil && at < v.Len() && t.Elem().Kind() != reflect.Uint8; at++ {
			err = checkValue(v.Index(at), path, kind)
		}
	case reflect.Map:
		for entry := v.MapRange(); err == nil && entry.Next(); {
			if err = checkValue(entry.Key(), path, kind); err == nil {
				err = checkValue(entry.Value(), path, kind)
			}
		}
	case reflect.Struct:
		for at := 0; err == nil && at < t.NumField(); at++ {
			if field := t.Field(at); field.Tag.Get("json") != "-" {
				err = checkValue(v.Field(at), path+"."+field.Name, kind)
			} else if kind == initialState && !v.Field(at).IsZero() {
				err = fmt.Errorf("%s.%s is not saved, so a restore makes it zero: let it begin as zero, or remove `json:\"-\"`", path, field.Name)
			}
		}
	}
	return err
}

// checkType checks a type that the state has at path.
func checkType(t reflect.Type, path string, seen map[reflect.Type]bool) error {
	if seen[t] || convertsItself(t) {
		return nil
	}
	seen[t] = true
	switch t.Kind() {
	case reflect.Map:
		if !isKey(t.Key()) {
			return fmt.Errorf("%s has keys of the type %v: use strings or integers", path, t.Key())
		}
		return checkType(t.Elem(), path, seen)
	case reflect.Pointer, reflect.Slice, reflect.Array:
		return checkType(t.Elem(), path, seen)
	case reflect.Interface, reflect.Chan, reflect.Func, reflect.Complex64, reflect.Complex128, reflect.UnsafePointer:
		return fmt.Errorf("%s has a value of the type %v: use a concrete type that JSON has, or json.RawMessage", path, t)
	case reflect.Struct:
		for field := range t.Fields() {
			if field.Tag.Get("json") == "-" || field.Name == "_" {
				continue
			}
			if !field.IsExported() && !(field.Anonymous && field.Type.Kind() == reflect.Struct) {
				return fmt.Errorf("%s.%s is not exported: export it, or tag it `json:\"-\"` if it is no part of the state", path, field.Name)
			}
			if options := strings.Split(field.Tag.Get("json"), ",")[1:]; field.Type.Kind() == reflect.Map && slices.Contains(options, "omitempty") {
				return fmt.Errorf("%s.%s is a map with omitempty, which comes back as nil if it is empty: remove that option", path, field.Name)
			}
			if err := checkType(field.Type, path+"."+field.Name, seen); err != nil {
				return err
			}
		}
	}
	return nil
}

// isKey reports whether JSON has maps with such keys. json.Marshal would only tell once the map has an entry.
func isKey(t reflect.Type) bool {
	key := reflect.Zero(t)
	return t.Kind() == reflect.String || key.CanInt() || key.CanUint() || t.Implements(reflect.TypeFor[encoding.TextMarshaler]())
}

// convertsItself reports whether a type has its own conversion in both directions.
func convertsItself(t reflect.Type) bool {
	return converts[json.Marshaler, json.Unmarshaler](t) || converts[encoding.TextMarshaler, encoding.TextUnmarshaler](t)
}

func converts[To, From any](t reflect.Type) bool {
	pointer := reflect.PointerTo(t)
	return pointer.Implements(reflect.TypeFor[To]()) && pointer.Implements(reflect.TypeFor[From]())
}
