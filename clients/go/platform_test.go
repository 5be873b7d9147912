package approvals_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand"
	"os"
	"os/exec"
	"strings"
	"testing"

	"example.com/approvals"
	"example.com/approvals/approvalstest"
	pb "example.com/approvals/approvalsv1"
)

func tokenIn(file string) string {
	text, _ := os.ReadFile(file)
	return strings.TrimSpace(string(text))
}

func errorOfType[E error](t *testing.T, err error) (found E) {
	t.Helper()
	if !errors.As(err, &found) {
		t.Fatalf("%v is not a %T", err, found)
	}
	return found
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

func TestFakeHoldsApprovesOnceAndDenies(t *testing.T) {
	ctx := context.Background()
	fake := approvalstest.New(t)
	require := func(user string, count int, options ...approvals.RequireOption) error {
		operation := approvals.Operation{WorkspaceID: "w1", Action: "delete", OnBehalfOf: user, Context: map[string]any{"count": count}}
		permit, err := fake.Gate.Require(ctx, operation, options...)
		if err != nil {
			return err
		}
		return permit.Run(ctx, func() error { return nil })
	}
	held := func(user string, count int) string {
		return errorOfType[*approvals.Pending](t, require(user, count)).Approval.Id
	}
	first := held("sam", 1)
	fake.Approve(held("sam", 1))
	held("sam", 2)
	held("kim", 1)
	if err := require("sam", 1); err != nil || fake.Approvals()[0].Result != pb.OperationResult_OPERATION_RESULT_SUCCEEDED {
		t.Fatal(err, fake.Approvals())
	}
	if refused := errorOfType[*approvals.Refused](t, require("sam", 1, approvals.WithApprovalID(first))); refused.State != "CONSUMED" {
		t.Error(refused)
	}
	fake.Deny(held("sam", 1), "not now")
	if denied := errorOfType[*approvals.Denied](t, require("kim", 1)); denied.Reason() != "not now" {
		t.Error(denied)
	}
}

func TestPermitOfATestRunsWithoutAGate(t *testing.T) {
	if err := (&approvals.Permit{Approval: &pb.Approval{}}).Run(context.Background(), func() error { return nil }); err != nil {
		t.Error(err)
	}
}

func TestReadmeApprovesASecretInATenant(t *testing.T) {
	command := exec.Command(snippet(t, 3, ""))
	command.Env = []string{"ADMIN_TOKEN=" + tokenIn(run.Tokens.Admin), "USER_TOKEN=" + tokenIn(run.Tokens.Approver), "DIGEST_KEY=" + strings.Repeat("k", 32)}
	output, _ := command.CombinedOutput()
	body, state, _ := strings.Cut(string(output), "\n")
	var shown map[string]any
	if err := json.Unmarshal([]byte(body), &shown); err != nil {
		t.Fatalf("%s", output)
	}
	if shown["title"] != "Write a secret in w1 (Payments)" || shown["workspaceId"] != "w1" || state != "APPROVAL_STATE_APPROVED\n" {
		t.Errorf("%s", output)
	}
}
