package approvals

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"reflect"
	"slices"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

const (
	maxContextBytes = 64 * 1024
	maxContextDepth = 32
	maxSafeInteger  = 1<<53 - 1
)

var (
	errTooLarge = errors.New("is larger than 64 KiB in canonical form")
	errTooDeep  = fmt.Errorf("is more than %d levels deep", maxContextDepth)
)

// Context holds an operation's parameters. See [Canonical] for the values that it can have.
type Context map[string]any

// MarshalJSON returns the canonical form, so that a stored operation keeps its hash. The default
// encoding would omit some fields, and turn a nil slice into null.
func (c Context) MarshalJSON() ([]byte, error) {
	canonical, err := Canonical(c)
	if err != nil {
		return nil, invalidOperation("the context %v", err)
	}
	return []byte(canonical), nil
}

// Canonical returns the canonical JSON (RFC 8785) of a context, which is hashed and which approvers
// see.
//
// Values can be maps, slices, structs and pointers of any type. It fails if JSON would lose a part of
// one, such as an unexported field, or if the context is too long or too deep.
//
// A nil slice or map is empty, and omitempty and omitzero omit nothing. Times, durations and
// shopspring's decimals become strings. Any other type with its own encoding must encode to a
// string that restores it exactly, as a UUID does.
func Canonical(context map[string]any) (string, error) {
	var text strings.Builder
	if err := write(&text, context, 1); err != nil {
		return "", err
	}
	if text.Len() > maxContextBytes {
		return "", errTooLarge
	}
	return text.String(), nil
}

// RequestHash returns the hash that an approval is bound to.
func RequestHash(workspaceID, action string, context map[string]any) (string, error) {
	canonical, err := Canonical(context)
	return hash(workspaceID, action, canonical), err
}

func hash(workspaceID, action, canonical string) string {
	sum := sha256.Sum256([]byte(workspaceID + "\x00" + action + "\x00" + canonical))
	return hex.EncodeToString(sum[:])
}

func write(text *strings.Builder, value any, level int) error {
	if text.Len() > maxContextBytes {
		return errTooLarge
	}
	plain, err := toJSON(reflect.ValueOf(value))
	if err != nil {
		return err
	}
	switch plain := plain.(type) {
	case map[string]any:
		return writeObject(text, plain, level)
	case []any:
		return writeList(text, plain, level)
	case string:
		return writeString(text, plain)
	case float64:
		return writeNumber(text, plain, value)
	case bool:
		fmt.Fprint(text, plain)
	case nil:
		text.WriteString("null")
	}
	return nil
}

func writeObject(text *strings.Builder, fields map[string]any, level int) error {
	names := slices.SortedFunc(maps.Keys(fields), func(a, b string) int {
		return slices.Compare(utf16.Encode([]rune(a)), utf16.Encode([]rune(b)))
	})
	return writeItems(text, "{}", names, level, func(name string) error {
		if err := writeString(text, name); err != nil {
			return err
		}
		text.WriteByte(':')
		return write(text, fields[name], level+1)
	})
}

func writeList(text *strings.Builder, items []any, level int) error {
	return writeItems(text, "[]", items, level, func(item any) error { return write(text, item, level+1) })
}

func writeItems[T any](text *strings.Builder, brackets string, items []T, level int, write func(T) error) error {
	if level > maxContextDepth {
		return errTooDeep
	}
	text.WriteByte(brackets[0])
	for i, item := range items {
		if i > 0 {
			text.WriteByte(',')
		}
		if err := write(item); err != nil {
			return err
		}
	}
	text.WriteByte(brackets[1])
	return nil
}

var escapes = map[rune]string{'"': `\"`, '\\': `\\`, '\b': `\b`, '\f': `\f`, '\n': `\n`, '\r': `\r`, '\t': `\t`}

func writeString(text *strings.Builder, s string) error {
	if !utf8.ValidString(s) {
		return errors.New("contains a string that is not UTF-8")
	}
	text.WriteByte('"')
	for _, c := range s {
		if escape, ok := escapes[c]; ok {
			text.WriteString(escape)
		} else if c < ' ' {
			fmt.Fprintf(text, `\u%04x`, c)
		} else {
			text.WriteRune(c)
		}
	}
	text.WriteByte('"')
	return nil
}

func writeNumber(text *strings.Builder, number float64, written any) error {
	// NaN is not within the limits either.
	if !(math.Abs(number) <= maxSafeInteger) {
		return fmt.Errorf("contains %v; numbers must be within +/-(2^53 - 1), so send it as a string", written)
	}
	// Adding zero turns -0 into 0. Everything else is formatted as in JavaScript.
	digits, err := json.Marshal(number + 0)
	text.Write(digits)
	return err
}
