package statemachine

import (
	"encoding"
	"encoding/json"
	"fmt"
	"reflect"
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
	return nil
}

// checkType checks a type that the state has at path.
func checkType(t reflect.Type, path string, seen map[reflect.Type]bool) error {
	if seen[t] || converts[json.Marshaler, json.Unmarshaler](t) || converts[encoding.TextMarshaler, encoding.TextUnmarshaler](t) {
		return nil
	}
	seen[t] = true
	switch t.Kind() {
	case reflect.Map:
		if _, err := json.Marshal(reflect.MakeMap(t).Interface()); err != nil {
			return fmt.Errorf("%s has keys of the type %v: use strings or integers", path, t.Key())
		}
		return checkType(t.Elem(), path, seen)
	case reflect.Pointer, reflect.Slice, reflect.Array:
		return checkType(t.Elem(), path, seen)
	case reflect.Interface, reflect.Chan, reflect.Func, reflect.Complex64, reflect.Complex128, reflect.UnsafePointer:
		return fmt.Errorf("%s has a value of the type %v: use a concrete type that JSON has, or json.RawMessage", path, t)
	case reflect.Struct:
		for at := range t.NumField() {
			field := t.Field(at)
			if field.Tag.Get("json") == "-" || field.Name == "_" {
				continue
			}
			if !field.IsExported() && !(field.Anonymous && field.Type.Kind() == reflect.Struct) {
				return fmt.Errorf("%s.%s is not exported: export it, or tag it `json:\"-\"` if it is no part of the state", path, field.Name)
			}
			if err := checkType(field.Type, path+"."+field.Name, seen); err != nil {
				return err
			}
		}
	}
	return nil
}

// converts reports whether a type has its own conversion in both directions.
func converts[To, From any](t reflect.Type) bool {
	pointer := reflect.PointerTo(t)
	return pointer.Implements(reflect.TypeFor[To]()) && pointer.Implements(reflect.TypeFor[From]())
}
