//go:build conformance

package approvals_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"
)

// run holds the servers and the cases for this test run. See ../conformance/README.md.
var run struct {
	Authority string
	Database  string
	Strict    string
	Cases     string
	Port      string
	Tokens    struct{ Backend, Approver, Admin, Tenant string }
	Endpoints map[string]string
	Secure    struct {
		URL, Name, Certificate, Key string
		CACertificates              string `json:"ca_certificates"`
	}
}

func TestMain(m *testing.M) {
	read(os.Getenv("CONFORMANCE"), &run)
	os.Exit(m.Run())
}

func read(file string, into any) {
	text, err := os.ReadFile(file)
	if err == nil {
		err = json.Unmarshal(text, into)
	}
	if err != nil {
		panic(err)
	}
}

func cases[T any](file string) T {
	var all T
	read(filepath.Join(run.Cases, file), &all)
	return all
}
