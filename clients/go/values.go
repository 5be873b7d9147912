package approvals

import (
	"cmp"
	"encoding"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"math/big"
	"reflect"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"
)

// toJSON converts the top level of a value to map[string]any, []any, string, float64, bool or nil.
//
// encoding/json would silently drop fields and replace invalid text. An approval would then cover
// values that no approver has seen.
func toJSON(value reflect.Value) (any, error) {
	for depth := 0; value.Kind() == reflect.Pointer || value.Kind() == reflect.Interface; depth++ {
		if depth > maxContextDepth {
			return nil, errTooDeep
		}
		value = value.Elem()
	}
	if !value.IsValid() {
		return nil, nil
	}

	switch special := value.Interface().(type) {
	case time.Time:
		// RFC 3339 has no seconds in an offset, but some historical time zones do.
		if _, offset := special.Zone(); offset%60 != 0 {
			special = special.UTC()
		}
		return special.Format(time.RFC3339Nano), nil
	case time.Duration:
		return special.String(), nil
	case json.Number:
		return exactNumber(special)
	case []byte:
		return base64.StdEncoding.EncodeToString(special), nil
	case Context:
		return map[string]any(special), nil
	case fmt.Stringer:
		if isShopspring(value.Type(), "Decimal") {
			return special.String(), nil
		}
	}

	switch kind := value.Kind(); {
	case implements[proto.Message](value.Type()):
		return nil, fmt.Errorf("contains the protobuf message %s, so marshal it with protojson and EmitUnpopulated, and unmarshal that into a map", value.Type())
	case isShopspring(value.Type(), "NullDecimal"):
		if !value.FieldByName("Valid").Bool() {
			return nil, nil
		}
		return toJSON(value.FieldByName("Decimal"))
	case hasOwnEncoding(value.Type()):
		return marshalledString(value)
	case kind == reflect.Bool:
		return value.Bool(), nil
	case kind == reflect.String:
		return value.String(), nil
	case kind == reflect.Float32:
		// A plain conversion would turn 0.1 into 0.10000000149011612.
		return strconv.ParseFloat(strconv.FormatFloat(value.Float(), 'g', -1, 32), 64)
	case value.CanInt() || value.CanUint() || value.CanFloat():
		return value.Convert(reflect.TypeFor[float64]()).Float(), nil
	case kind == reflect.Slice || kind == reflect.Array:
		items := make([]any, value.Len())
		for i := range items {
			items[i] = value.Index(i).Interface()
		}
		return items, nil
	case kind == reflect.Map:
		return mapFields(value)
	case kind == reflect.Struct:
		fields := map[string]any{}
		return fields, addStructFields(fields, value, 0)
	}
	return nil, fmt.Errorf("contains a %s, which is not JSON", value.Type())
}

// isShopspring recognises a decimal type without importing it. Its string is exact, but 19.90 comes
// back as 19.9, which marshalledString takes for a loss.
func isShopspring(t reflect.Type, name string) bool {
	return t.PkgPath() == "github.com/shopspring/decimal" && t.Name() == name
}

// implements also counts the methods with a pointer receiver.
func implements[Interface any](t reflect.Type) bool {
	return reflect.PointerTo(t).Implements(reflect.TypeFor[Interface]())
}

func hasOwnEncoding(t reflect.Type) bool {
	return implements[json.Marshaler](t) || implements[encoding.TextMarshaler](t)
}

func exactNumber(text json.Number) (any, error) {
	number, err := text.Float64()
	written, _ := new(big.Rat).SetString(string(text))
	shortest, _ := new(big.Rat).SetString(strconv.FormatFloat(number, 'g', -1, 64))
	if err != nil || written == nil || shortest == nil || written.Cmp(shortest) != 0 {
		return nil, fmt.Errorf("contains %s, which would be rounded, so send it as a string", text)
	}
	return number, nil
}

// marshalledString accepts types such as UUIDs, whose own encoding is a string that restores them.
// They may also encode to null.
//
// It never calls a type's Equal method. That may ignore a field, and one approval would then cover
// two operations.
func marshalledString(value reflect.Value) (plain any, err error) {
	errLossy := fmt.Errorf("contains a %s, whose own encoding may lose data, so convert it first", value.Type())
	defer func() {
		// A method that is promoted from an embedded pointer gets a nil receiver in the new value.
		if recover() != nil {
			plain, err = nil, errLossy
		}
	}()
	// encoding/json ignores a method with a pointer receiver unless it gets a pointer.
	pointer := reflect.New(value.Type())
	pointer.Elem().Set(value)
	encoded, err := json.Marshal(pointer.Interface())

	var text *string
	restored := reflect.New(value.Type())
	err = cmp.Or(err, json.Unmarshal(encoded, &text), json.Unmarshal(encoded, restored.Interface()))
	if err != nil || !reflect.DeepEqual(restored.Elem().Interface(), value.Interface()) {
		return nil, errLossy
	}
	if text == nil {
		return nil, nil
	}
	// encoding/json replaces invalid text with U+FFFD, while a json.RawMessage keeps the original.
	if strings.ContainsRune(*text, utf8.RuneError) {
		return nil, errLossy
	}
	return *text, nil
}

func mapFields(value reflect.Value) (any, error) {
	fields := make(map[string]any, value.Len())
	for entry := value.MapRange(); entry.Next(); {
		key, item := entry.Key(), entry.Value().Interface()
		// A key that masks itself must not be sent in clear.
		if hasOwnEncoding(key.Type()) {
			if _, err := marshalledString(key); err != nil {
				return nil, err
			}
		}
		switch {
		case key.Kind() == reflect.String:
			fields[key.String()] = item
		case key.CanInt():
			fields[strconv.FormatInt(key.Int(), 10)] = item
		case key.CanUint():
			fields[strconv.FormatUint(key.Uint(), 10)] = item
		default:
			return nil, fmt.Errorf("contains a %s, whose keys are not strings or integers", value.Type())
		}
	}
	return fields, nil
}

// addStructFields uses the names in json tags, but omits nothing, not even with omitempty.
func addStructFields(fields map[string]any, value reflect.Value, depth int) error {
	if depth > maxContextDepth {
		return errTooDeep
	}

	for i := range value.NumField() {
		field := value.Type().Field(i)
		tag := field.Tag.Get("json")
		name, _, _ := strings.Cut(tag, ",")
		inner := reflect.Indirect(value.Field(i))
		if field.Anonymous && name == "" && inner.Kind() == reflect.Struct && !hasOwnEncoding(inner.Type()) {
			if err := addStructFields(fields, inner, depth+1); err != nil {
				return err
			}
			continue
		}

		if !field.IsExported() || tag == "-" {
			return fmt.Errorf("contains a %s, whose field %s is unexported or skipped", value.Type(), field.Name)
		}
		name = cmp.Or(name, field.Name)
		if _, collides := fields[name]; collides {
			return fmt.Errorf("contains a %s, which has two fields named %q", value.Type(), name)
		}
		fields[name] = value.Field(i).Interface()
	}
	return nil
}
