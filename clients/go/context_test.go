//go:build conformance

package approvals_test

import (
	"encoding/json"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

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

// throughJSONB returns a value's JSON as PostgreSQL stores it.
func throughJSONB(t *testing.T, value any) []byte {
	t.Helper()
	psql := exec.Command(filepath.Join(os.Getenv("PG_BIN"), "psql"), "-XAt", "-v", "ON_ERROR_STOP=1", run.Database)
	psql.Stdin = strings.NewReader(fmt.Sprintf("SELECT $json$%s$json$::jsonb", must(json.Marshal(value))))
	psql.Stderr = t.Output()
	stored, err := psql.Output()
	equal(t, err, nil)
	return stored
}

func TestOperationsKeepTheirHashesInPostgreSQL(t *testing.T) {
	operations := slices.DeleteFunc(acceptedOperations(), func(operation approvals.Operation) bool {
		return strings.Contains(must(approvals.Canonical(operation.Context)), `\u0000`)
	})
	expectSameHashes(t, operations, throughJSONB(t, operations))
	throughJSONB(t, approvals.Root)
}

func TestStoredJobUsesItsApproval(t *testing.T) {
	gate := backend(t)
	job := operation("go-job")
	job.Context = approvals.Context{}
	for i, c := range ordinaryValues {
		job.Context[strconv.Itoa(i)] = c.value
	}
	id := must(gate.PrepareApproval(ctx, job)).Approval.Id
	newApprover(t).decide(id, approvals.Approve)

	var stored approvals.Operation
	equal(t, json.Unmarshal(throughJSONB(t, job), &stored), nil)
	equal(t, errorOf(gate.Require(ctx, stored, approvals.WithApprovalID(id))), nil)
}
