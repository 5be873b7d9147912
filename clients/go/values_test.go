package approvals_test

import (
	"encoding/json"
	"math"
	"net/netip"
	"testing"
	"time"

	"example.com/approvals"
)

type owner struct{ Name string }

type masked string

func (masked) MarshalText() ([]byte, error) { return []byte("***"), nil }

func TestTypedValuesAreAccepted(t *testing.T) {
	type grant struct {
		owner
		Scopes []string          `json:"scopes"`
		Labels map[string]string `json:"labels"`
		Days   *uint8            `json:"days,omitempty"`
	}
	canonical, err := approvals.Canonical(map[string]any{"v": []any{
		&grant{owner{"ci"}, []string{"read"}, map[string]string{"a": "b"}, nil},
		time.Unix(0, 0).UTC(), netip.MustParseAddr("::1"), json.Number("0.10"), map[int]bool{7: true},
	}})
	expected := `{"v":[{"Name":"ci","days":null,"labels":{"a":"b"},"scopes":["read"]},"1970-01-01T00:00:00Z","::1",0.1,{"7":true}]}`
	if canonical != expected {
		t.Errorf("%s, %v", canonical, err)
	}
}

func TestValueThatJSONWouldChangeIsRejected(t *testing.T) {
	type skipped struct {
		Force bool `json:"-"`
	}
	type colliding struct {
		owner
		Name string
	}
	var cycle any
	cycle = &cycle
	for _, value := range []any{
		struct{ force bool }{}, skipped{}, colliding{}, masked("a"), cycle, []string{"\xff"}, []uint64{1 << 53},
		json.Number("0.12345678901234567890"), func() {}, 1i, make(chan int), map[bool]any{true: 1}, math.NaN(),
	} {
		if canonical, err := approvals.Canonical(map[string]any{"list": []any{value}}); err == nil {
			t.Errorf("%v: %s", value, canonical)
		}
	}
	if _, err := approvals.Canonical(map[string]any{"\xff": 1}); err == nil {
		t.Error("a name that is not UTF-8")
	}
}
