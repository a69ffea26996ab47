// Package tags checks tags, and converts them to the form that gRPC carries.
package tags

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

const (
	// Header carries the tags of a new operation. A server without tags refuses this name, whereas it would drop an unknown field.
	Header = "$tags"
	// AlternativesMax is the limit for a filter, and for all conditions of a submission.
	AlternativesMax = 64

	countMax  = 32
	bytesMax  = 128
	separator = ","
)

// Check checks the tags of an operation, which may have none.
func Check(tags []string) error {
	if len(tags) > countMax {
		return fmt.Errorf("there are %d tags: at most %d are allowed", len(tags), countMax)
	}
	for _, tag := range tags {
		if tag == "" || len(tag) > bytesMax || !utf8.ValidString(tag) || strings.Contains(tag, separator) || strings.ContainsFunc(tag, unicode.IsControl) {
			return fmt.Errorf("a tag must have 1 to %d bytes of UTF-8, without commas and control characters", bytesMax)
		}
	}
	return nil
}

// CheckAlternatives checks the tags of a filter.
func CheckAlternatives(alternatives [][]string) error {
	if len(alternatives) > AlternativesMax {
		return fmt.Errorf("there are %d alternatives of tags: at most %d are allowed", len(alternatives), AlternativesMax)
	}
	for _, alternative := range alternatives {
		if len(alternative) == 0 {
			return errors.New("an alternative of tags is empty: give at least one tag in each")
		}
		if err := Check(alternative); err != nil {
			return err
		}
	}
	return nil
}

// Sorted returns a copy in the form that the log has: in byte order, and without repetitions.
func Sorted(tags []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(tags)))
}

// Join returns the text of valid tags.
func Join(tags []string) string { return strings.Join(tags, separator) }

// JoinEach returns the texts of valid alternatives.
func JoinEach(alternatives [][]string) (texts []string) {
	for _, alternative := range alternatives {
		texts = append(texts, Join(alternative))
	}
	return texts
}

// WithHeaders returns a copy of the headers that also carries the tags, which are valid.
func WithHeaders(tags []string, headers map[string]string) map[string]string {
	if len(tags) == 0 {
		return maps.Clone(headers)
	}
	all := make(map[string]string, len(headers)+1)
	maps.Copy(all, headers)
	all[Header] = Join(tags)
	return all
}

// Bytes is the length of [Join], which counts towards the size of an operation.
func Bytes(tags []string) int {
	sum := max(len(tags)-1, 0) * len(separator)
	for _, tag := range tags {
		sum += len(tag)
	}
	return sum
}
