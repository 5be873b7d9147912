package approvals

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"google.golang.org/protobuf/types/known/structpb"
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
	canonical, _, err := encodeContext(context)
	return canonical, err
}

// encodeContext returns the canonical JSON of a context, and the same values as a message. It reads
// each value only once, so the two cannot differ.
func encodeContext(context map[string]any) (string, *structpb.Struct, error) {
	var text strings.Builder
	message, err := writeObject(&text, context, 1)
	if err != nil {
		return "", nil, err
	}
	if text.Len() > maxContextBytes {
		return "", nil, errTooLarge
	}
	return text.String(), message.GetStructValue(), nil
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

// write appends a value in canonical form, and returns it as a message.
func write(text *strings.Builder, value any, level int) (*structpb.Value, error) {
	if text.Len() > maxContextBytes {
		return nil, errTooLarge
	}

	// The common types need no reflection.
	plain := value
	switch value.(type) {
	case map[string]any, []any, string, float64, bool:
	default:
		var err error
		if plain, err = toJSON(reflect.ValueOf(value)); err != nil {
			return nil, err
		}
	}

	switch plain := plain.(type) {
	case map[string]any:
		return writeObject(text, plain, level)
	case []any:
		return writeList(text, plain, level)
	case string:
		return structpb.NewStringValue(plain), writeString(text, plain)
	case float64:
		return writeNumber(text, plain, value)
	case bool:
		text.WriteString(strconv.FormatBool(plain))
		return structpb.NewBoolValue(plain), nil
	case nil:
		text.WriteString("null")
		return structpb.NewNullValue(), nil
	}
	return nil, fmt.Errorf("contains a %T, which is not JSON", value)
}

func writeObject(text *strings.Builder, fields map[string]any, level int) (*structpb.Value, error) {
	if level > maxContextDepth {
		return nil, errTooDeep
	}

	names := make([]string, 0, len(fields))
	for name := range fields {
		names = append(names, name)
	}
	slices.SortFunc(names, compareUTF16)

	values := make(map[string]*structpb.Value, len(fields))
	text.WriteByte('{')
	for i, name := range names {
		if i > 0 {
			text.WriteByte(',')
		}
		if err := writeString(text, name); err != nil {
			return nil, err
		}
		text.WriteByte(':')
		value, err := write(text, fields[name], level+1)
		if err != nil {
			return nil, err
		}
		values[name] = value
	}
	text.WriteByte('}')
	return structpb.NewStructValue(&structpb.Struct{Fields: values}), nil
}

// compareUTF16 orders strings by their UTF-16 code units, as RFC 8785 requires.
func compareUTF16(a, b string) int {
	for a != "" && b != "" {
		runeA, sizeA := utf8.DecodeRuneInString(a)
		runeB, sizeB := utf8.DecodeRuneInString(b)
		if runeA != runeB {
			return cmp.Compare(utf16Rank(runeA), utf16Rank(runeB))
		}
		a, b = a[sizeA:], b[sizeB:]
	}
	return cmp.Compare(len(a), len(b))
}

// utf16Rank moves U+E000 to U+FFFF to the end, because all higher characters start with a
// surrogate, which is lower.
func utf16Rank(c rune) rune {
	if 0xE000 <= c && c <= 0xFFFF {
		return c + unicode.MaxRune
	}
	return c
}

func writeList(text *strings.Builder, items []any, level int) (*structpb.Value, error) {
	if level > maxContextDepth {
		return nil, errTooDeep
	}

	values := make([]*structpb.Value, len(items))
	text.WriteByte('[')
	for i, item := range items {
		if i > 0 {
			text.WriteByte(',')
		}
		value, err := write(text, item, level+1)
		if err != nil {
			return nil, err
		}
		values[i] = value
	}
	text.WriteByte(']')
	return structpb.NewListValue(&structpb.ListValue{Values: values}), nil
}

var escapes = [...]string{'"': `\"`, '\\': `\\`, '\b': `\b`, '\f': `\f`, '\n': `\n`, '\r': `\r`, '\t': `\t`}

func writeString(text *strings.Builder, s string) error {
	if !utf8.ValidString(s) {
		return errors.New("contains a string that is not UTF-8")
	}

	// Only ASCII is escaped, so the bytes between two escapes are copied without decoding them.
	text.Grow(len(s) + len(`""`))
	text.WriteByte('"')
	start := 0
	for i := range len(s) {
		c := s[i]
		if c >= ' ' && c != '"' && c != '\\' {
			continue
		}
		text.WriteString(s[start:i])
		start = i + 1
		if escape := escapes[c]; escape != "" {
			text.WriteString(escape)
		} else {
			fmt.Fprintf(text, `\u%04x`, c)
		}
	}
	text.WriteString(s[start:])
	text.WriteByte('"')
	return nil
}

func writeNumber(text *strings.Builder, number float64, written any) (*structpb.Value, error) {
	// NaN is not within the limits either.
	if !(math.Abs(number) <= maxSafeInteger) {
		return nil, fmt.Errorf("contains %v; numbers must be within +/-(2^53 - 1), so send it as a string", written)
	}

	// The conversion also turns -0 into 0.
	if integer := int64(number); float64(integer) == number {
		text.WriteString(strconv.FormatInt(integer, 10))
		return structpb.NewNumberValue(float64(integer)), nil
	}

	// encoding/json formats a number as JavaScript does.
	digits, err := json.Marshal(number)
	text.Write(digits)
	return structpb.NewNumberValue(number), err
}
