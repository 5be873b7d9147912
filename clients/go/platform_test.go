//go:build conformance

package approvals_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand"
	"os"
	"strings"
	"testing"

	"example.com/approvals"
	pb "example.com/approvals/approvalsv1"
)

func tokenIn(file string) string {
	text, _ := os.ReadFile(file)
	return strings.TrimSpace(string(text))
}

func TestTokenForOneCallNeverFallsBackToTheGatesOwn(t *testing.T) {
	gate, err := approvals.NewGate(approvals.Config{Endpoints: []string{run.Authority}, Token: approvals.StaticToken(tokenIn(run.Tokens.Backend))})
	if err != nil {
		t.Fatal(err)
	}
	defer gate.Close()
	status := &pb.GetStatusResponse{}
	call := func(gate *approvals.Gate) error {
		return gate.Call(context.Background(), &pb.GetStatusRequest{}, status)
	}
	if err := call(gate.WithToken(approvals.StaticToken(tokenIn(run.Tokens.Approver)))); status.Principal != "tokens:alice" {
		t.Error(status, err)
	}
	if err := call(gate); status.Principal != "tokens:backend" {
		t.Error(status, err)
	}
	failing := func(context.Context) (string, error) { return "", errors.New("down") }
	for _, source := range []approvals.TokenSource{nil, approvals.StaticToken(""), failing} {
		errorOfType[*approvals.Unavailable](t, call(gate.WithToken(source)))
	}
	alwaysNew := func(context.Context) (string, error) { return fmt.Sprint(rand.Int()), nil }
	errorOfType[*approvals.Unauthenticated](t, call(gate.WithToken(alwaysNew)))
}

func TestSecretDigests(t *testing.T) {
	for _, c := range cases[[]map[string]string]("secret_digest.json") {
		digest, err := approvals.SecretDigest([]byte(c["key"]), c["namespace"], c["workspace_id"], c["secret_name"], []byte(c["value"]))
		if digest != c["digest"] || (err != nil) != (digest == "") {
			t.Errorf("%s: %s, %v", c["name"], digest, err)
		}
	}
}
