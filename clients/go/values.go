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
		return special.Format(time.RFC3339Nano), nil
	case json.Number:
		return exactNumber(special)
	case []byte:
		return base64.StdEncoding.EncodeToString(special), nil
	case json.Marshaler, encoding.TextMarshaler:
		return marshalledString(value)
	}
	switch kind := value.Kind(); {
	case kind == reflect.Bool:
		return value.Bool(), nil
	case kind == reflect.String:
		return value.String(), nil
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
func marshalledString(value reflect.Value) (any, error) {
	var text string
	restored := reflect.New(value.Type())
	encoded, err := json.Marshal(value.Interface())
	err = cmp.Or(err, json.Unmarshal(encoded, &text), json.Unmarshal(encoded, restored.Interface()))
	if err != nil || !reflect.DeepEqual(restored.Elem().Interface(), value.Interface()) {
		return nil, fmt.Errorf("contains a %s, whose own encoding may lose data, so convert it first", value.Type())
	}
	return text, nil
}

func mapFields(value reflect.Value) (any, error) {
	fields := make(map[string]any, value.Len())
	for entry := value.MapRange(); entry.Next(); {
		switch key, item := entry.Key(), entry.Value().Interface(); {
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
		if inner := reflect.Indirect(value.Field(i)); field.Anonymous && name == "" && inner.Kind() == reflect.Struct {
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
