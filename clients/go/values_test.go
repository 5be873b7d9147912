package approvals_test

import (
	"encoding/json"
	"math"
	"net/netip"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"example.com/approvals"
	pb "example.com/approvals/approvalsv1"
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
		json.RawMessage(`"\ud800"`), json.RawMessage("\"\xff\""),
	} {
		if canonical, err := approvals.Canonical(map[string]any{"list": []any{value}}); err == nil {
			t.Errorf("%v: %s", value, canonical)
		}
	}
	if _, err := approvals.Canonical(map[string]any{"\xff": 1}); err == nil {
		t.Error("a name that is not UTF-8")
	}
}

// optional is like the types for nullable columns.
type optional struct{ text *string }

func (o *optional) MarshalJSON() ([]byte, error)    { return json.Marshal(o.text) }
func (o *optional) UnmarshalJSON(data []byte) error { return json.Unmarshal(data, &o.text) }

type options struct {
	Force bool `json:"force,omitempty"`
	Days  int  `json:"days,omitzero"`
}

var ordinaryValues = []struct {
	value     any
	canonical string
}{
	{[]string(nil), `[]`},
	{[]byte(nil), `""`},
	{map[string]int(nil), `{}`},
	{options{}, `{"days":0,"force":false}`},
	{approvals.Context{"inner": options{}}, `{"inner":{"days":0,"force":false}}`},
	{float32(0.1), `0.1`},
	{math.SmallestNonzeroFloat64, `5e-324`},
	{30 * 24 * time.Hour, `"720h0m0s"`},
	{365 * 24 * time.Hour, `"8760h0m0s"`},
	{time.Unix(0, 0).In(time.FixedZone("", 3600)), `"1970-01-01T01:00:00+01:00"`},
	{time.Unix(0, 0).In(time.FixedZone("", 3659)), `"1970-01-01T00:00:00Z"`},
	{optional{}, `null`},
	{optional{new(string)}, `""`},
	{"<a>\x01", `"<a>\u0001"`},
}

func TestOrdinaryValuesHaveAReadableForm(t *testing.T) {
	for _, c := range ordinaryValues {
		equal(t, must(approvals.Canonical(approvals.Context{"v": c.value})), `{"v":`+c.canonical+`}`)
	}
}

type Password struct{ Value string }

func (*Password) MarshalJSON() ([]byte, error) { return []byte(`"***"`), nil }

// price has an encoding and an Equal method that both ignore the currency.
type price struct{ Amount, Currency string }

func (p price) Equal(other price) bool       { return p.Amount == other.Amount }
func (p price) MarshalText() ([]byte, error) { return []byte(p.Amount), nil }

func (p *price) UnmarshalText(text []byte) error {
	p.Amount = string(text)
	return nil
}

func TestEncodingThatHidesDataIsRejected(t *testing.T) {
	// Both fields have MarshalJSON, so the struct has none.
	type ambiguous struct {
		Password
		json.RawMessage
	}
	password := Password{"hunter2"}
	for _, value := range []any{
		password, &password, []Password{password}, ambiguous{password, []byte(`""`)}, price{"5", "EUR"}, struct{ *price }{&price{"5", "EUR"}},
		map[masked]int{"hunter2": 1},
	} {
		encoded, err := json.Marshal(approvals.Context{"v": value})
		if err == nil || !strings.Contains(err.Error(), "may lose data") || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%T: %s, %v", value, encoded, err)
		}
	}
}

func TestProtobufMessageGetsAdviceThatWorks(t *testing.T) {
	message := &pb.DeleteWorkspaceRequest{WorkspaceId: "w1"}
	_, err := approvals.Canonical(approvals.Context{"request": message})
	if err == nil || !strings.Contains(err.Error(), "protojson and EmitUnpopulated") {
		t.Fatal(err)
	}
	var fields map[string]any
	equal(t, json.Unmarshal(must(protojson.MarshalOptions{EmitUnpopulated: true}.Marshal(message)), &fields), nil)
	equal(t, must(approvals.Canonical(fields)), `{"force":false,"namespace":"","workspaceId":"w1"}`)
}
