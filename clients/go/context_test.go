package approvals_test

import (
	"encoding/json"
	"math"
	"net/netip"
	"strconv"
	"strings"
	"testing"
	"time"

	"example.com/approvals"
)

func TestRequestHashes(t *testing.T) {
	type hashed struct {
		Name        string
		WorkspaceID string `json:"workspace_id"`
		Action      string
		Context     map[string]any
		Canonical   string
		RequestHash string `json:"request_hash"`
	}
	for _, c := range cases[[]hashed]("request_hash.json") {
		if canonical, err := approvals.Canonical(c.Context); canonical != c.Canonical || err != nil {
			t.Errorf("%s: %s, %v", c.Name, canonical, err)
		}
		if hash, err := approvals.RequestHash(c.WorkspaceID, c.Action, c.Context); hash != c.RequestHash || err != nil {
			t.Errorf("%s: %s, %v", c.Name, hash, err)
		}
	}
}

func TestCanonicalJSON(t *testing.T) {
	type vectors struct {
		Vectors []struct{ Name, Input, Canonical, Refused string }
	}
	for _, c := range cases[vectors]("rfc8785.json").Vectors {
		var value any
		if err := json.Unmarshal([]byte(c.Input), &value); err != nil {
			t.Fatal(err)
		}
		canonical, err := approvals.Canonical(map[string]any{"v": value})
		if (err != nil) != (c.Refused != "") || err == nil && canonical != `{"v":`+c.Canonical+`}` {
			t.Errorf("%s: %s, %v", c.Name, canonical, err)
		}
	}
}

func TestNumbers(t *testing.T) {
	type vectors struct {
		Vectors []struct{ IEEE754, JSON string }
	}
	for _, c := range cases[vectors]("rfc8785_numbers.json").Vectors {
		bits, err := strconv.ParseUint(c.IEEE754, 16, 64)
		if err != nil {
			t.Fatal(err)
		}
		number := math.Float64frombits(bits)
		canonical, err := approvals.Canonical(map[string]any{"n": number})
		if math.Abs(number) <= 1<<53-1 {
			if canonical != `{"n":`+c.JSON+`}` {
				t.Errorf("%s: %s, %v", c.IEEE754, canonical, err)
			}
		} else if err == nil || !strings.Contains(err.Error(), "as a string") {
			t.Errorf("%s: %s, %v", c.IEEE754, canonical, err)
		}
	}
}

func TestLimits(t *testing.T) {
	type limit struct {
		Name    string
		Context map[string]any
		Repeat  int
		Refused bool
	}
	for _, c := range cases[[]limit]("limits.json") {
		if c.Repeat > 0 {
			c.Context["s"] = strings.Repeat(c.Context["s"].(string), c.Repeat)
		}
		if _, err := approvals.Canonical(c.Context); (err != nil) != c.Refused {
			t.Errorf("%s: %v", c.Name, err)
		}
	}
}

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
