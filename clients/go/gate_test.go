//go:build conformance

package approvals_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand"
	"os"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/grpc/metadata"

	"example.com/approvals"
	pb "example.com/approvals/approvalsv1"
)

// fields are those of an operation in the cases. Fields that a case does not set keep their values.
type fields struct {
	Action     *string
	Context    map[string]any
	OnBehalfOf nullable `json:"on_behalf_of"`
	Reason     *string
	Namespace  *string
}

// nullable distinguishes null from a missing field.
type nullable struct {
	set  bool
	text string
}

func (n *nullable) UnmarshalJSON(text []byte) error {
	*n = nullable{true, approvals.Nobody}
	if string(text) != "null" {
		n.text = string(text[1 : len(text)-1])
	}
	return nil
}

func (f fields) over(operation approvals.Operation) approvals.Operation {
	for _, field := range []struct {
		from *string
		to   *string
	}{{f.Action, &operation.Action}, {f.Reason, &operation.Reason}, {f.Namespace, &operation.Namespace}} {
		if field.from != nil {
			*field.to = *field.from
		}
	}
	if f.Context != nil {
		operation.Context = f.Context
	}
	if f.OnBehalfOf.set {
		operation.OnBehalfOf = f.OnBehalfOf.text
	}
	return operation
}

// describeOutcome describes a gate's reaction in the terms of the conformance cases.
func describeOutcome(err error) (gate, reason string, retryAfter time.Duration) {
	var pending *approvals.Pending
	var denied *approvals.Denied
	var refused *approvals.Refused
	var unauthenticated *approvals.Unauthenticated
	var unavailable *approvals.Unavailable
	switch {
	case err == nil:
		return "permitted", "", 0
	case errors.As(err, &pending):
		return "pending", "", 0
	case errors.As(err, &denied):
		return "denied", denied.Reason(), denied.RetryAfter
	case errors.As(err, &unavailable):
		return "unavailable", unavailable.Reason, 0
	case errors.As(err, &refused):
		return "refused", refused.Reason, 0
	case errors.As(err, &unauthenticated):
		return "unauthenticated", unauthenticated.Reason, 0
	case errors.As(err, new(*approvals.InvalidOperation)):
		return "invalid_operation", "", 0
	case errors.As(err, new(*approvals.InvalidResponse)):
		return "invalid_response", "", 0
	}
	return err.Error(), "", 0
}

// TestConformanceCases calls servers that follow the shared conformance cases.
func TestConformanceCases(t *testing.T) {
	type gates struct {
		Operation fields
		Deadline  int
		Cases     []struct {
			Name          string
			Operation     fields
			Endpoints     []string
			Gate          string
			Reason        *string
			RetryAfter    int `json:"retry_after"`
			Deadline      int
			Attempts      int
			ApprovalID    string `json:"approval_id"`
			OwnKey        bool   `json:"own_key"`
			Replayed      []bool
			URL           string
			BlockedReason string `json:"blocked_reason"`
			Message       string
			Change        string `json:"requested_change"`
			Cause         string `json:"cancellation_cause"`
		}
	}
	all := cases[gates]("gate.json")
	for _, c := range all.Cases {
		t.Run(c.Name, func(t *testing.T) {
			t.Parallel()
			if c.Endpoints == nil {
				c.Endpoints = []string{"server"}
			}
			var urls []string
			for _, name := range c.Endpoints {
				urls = append(urls, run.Endpoints[name])
			}
			deadline := time.Duration(max(c.Deadline, 1)) * time.Second
			if c.Deadline == 0 {
				deadline = time.Duration(all.Deadline) * time.Second
			}
			gate := gateWith(t, approvals.Config{Endpoints: urls, KeepOrder: true, TokenFile: run.Tokens.Backend, Deadline: deadline})
			operation := c.Operation.over(all.Operation.over(approvals.Operation{WorkspaceID: c.Name}))
			var options []approvals.RequireOption
			if c.ApprovalID != "" {
				options = append(options, approvals.WithApprovalID(c.ApprovalID))
			}
			if c.OwnKey {
				options = append(options, approvals.WithIdempotencyKey(fmt.Sprint(rand.Int())))
			}
			for attempt := range max(c.Attempts, 1) {
				permit, err := gate.Require(context.Background(), operation, options...)
				if err != nil {
					errorOfType[approvals.ApprovalError](t, err)
				} else if c.Replayed != nil && permit.Replayed != c.Replayed[attempt] {
					t.Error(attempt, permit.Replayed)
				}
				if pending, ok := err.(*approvals.Pending); ok && (pending.URL != c.URL || pending.BlockedReason != c.BlockedReason) {
					t.Errorf("%+v", *pending)
				}
				if c.Message != "" {
					equal(t, err.Error(), c.Message)
				}
				if held, ok := err.(interface{ RequestedChange() string }); ok {
					equal(t, held.RequestedChange(), c.Change)
				}
				if refused, ok := err.(*approvals.Refused); ok {
					equal(t, refused.CancellationCause, c.Cause)
				}
				outcome, reason, retryAfter := describeOutcome(err)
				if outcome != c.Gate || c.Reason != nil && reason != *c.Reason || retryAfter != time.Duration(c.RetryAfter)*time.Second {
					t.Errorf("%s, %s, %s: %v", outcome, reason, retryAfter, err)
				}
			}
		})
	}
}

func TestTokenIsReadForEachCall(t *testing.T) {
	token := filepath.Join(t.TempDir(), "token")
	write := func(text string) {
		if err := os.WriteFile(token, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("one\n")
	gate := gateWith(t, approvals.Config{Endpoints: []string{run.Endpoints["server"]}, TokenFile: token})
	seen := func() string {
		operation := approvals.Operation{WorkspaceID: "an approval is consumed", Action: "a", OnBehalfOf: "sam"}
		permit, err := gate.Require(context.Background(), operation)
		if err != nil {
			t.Fatal(err)
		}
		return permit.Approval.GetRequestedBy()
	}
	first := seen()
	write("two")
	second := seen()
	os.Remove(token)
	if third := seen(); first != "Bearer one" || second != "Bearer two" || third != second {
		t.Error(first, second, third)
	}
}

func TestGatePausesWhenTheServerIgnoresItsWait(t *testing.T) {
	gate := gateWith(t, approvals.Config{Endpoints: []string{run.Endpoints["server"]}, TokenFile: run.Tokens.Backend, Wait: 5 * time.Second})
	defaults := cases[struct{ Operation fields }]("gate.json").Operation
	started := time.Now()
	_, err := gate.Require(context.Background(), defaults.over(approvals.Operation{WorkspaceID: "the approval is pending"}))
	errorOfType[*approvals.Pending](t, err)
	if elapsed := time.Since(started); elapsed < time.Second {
		t.Error(elapsed)
	}
}

func TestErrorBeforeSendingIsNotRetried(t *testing.T) {
	// A retry would outlast the test.
	gate := gateWith(t, approvals.Config{Endpoints: []string{run.Authority}, TokenFile: run.Tokens.Backend, Deadline: time.Hour})
	invalid := operation("go-utf8")
	invalid.Reason = "caf\xe9"
	_, required := gate.Require(ctx, invalid)
	_, withdrawn := gate.WithdrawApproval(ctx, &pb.WithdrawApprovalRequest{Reason: invalid.Reason})
	for _, err := range []error{required, withdrawn} {
		if !errors.As(err, new(*approvals.InvalidOperation)) {
			t.Error(err)
		}
	}
	_, err := gate.Subscribe(&pb.WatchApprovalsRequest{WorkspaceIds: []string{invalid.Reason}}).Next(ctx)
	if !errors.As(err, new(*approvals.SubscriptionError)) {
		t.Error(err)
	}
	_, err = gate.Require(metadata.AppendToOutgoingContext(ctx, "user", "\n"), operation("go-utf8"))
	if !errors.As(err, new(*approvals.Unavailable)) {
		t.Error(err)
	}
}

// Without a token, the authority rejects a call that the scripted server allows.
func TestGatesStartWithDifferentServers(t *testing.T) {
	isAllowed := map[bool]bool{}
	for attempt := 0; attempt < 40 && len(isAllowed) < 2; attempt++ {
		gate := gateWith(t, approvals.Config{Endpoints: []string{run.Authority, run.Endpoints["server"]}})
		_, err := gate.Require(ctx, operation("an approval is consumed"))
		isAllowed[err == nil] = true
	}
	equal(t, len(isAllowed), 2)
}
