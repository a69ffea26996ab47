// Package text prepares the text of others for error messages.
package text

import (
	"strings"
	"unicode"
)

const lineRunesMax = 400

// OneLine returns valid UTF-8 of a bounded length, without control characters.
func OneLine(text string) string {
	isBreak := func(r rune) bool { return unicode.IsSpace(r) || unicode.In(r, unicode.Cc, unicode.Bidi_Control) }
	runes := []rune(strings.Join(strings.FieldsFunc(text, isBreak), " "))
	if len(runes) > lineRunesMax {
		return string(runes[:lineRunesMax]) + "..."
	}
	return string(runes)
}
