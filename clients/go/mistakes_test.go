//go:build conformance

package approvals_test

import (
	"crypto/tls"
	"crypto/x509"
	"maps"
	"strings"
	"testing"
	"time"

	"example.com/approvals"
	"example.com/approvals/approvalstest"
	pb "example.com/approvals/approvalsv1"
)

type mistakes struct {
	Paths      []struct{ Name, Setting, Path, Says string }
	Operation  map[string]any
	Operations []struct {
		Name, Gate string
		Operation  map[string]any
		Says       []string
	}
	Responses []struct {
		Case       string
		Status     int
		RetryAfter string `json:"retry_after"`
		Body       map[string]any
	}
	Wait struct {
		Wait, Deadline time.Duration
		LastsAtLeast   float64 `json:"lasts_at_least"`
	}
	Page struct {
		Action, Title string
		WorkspaceID   string `json:"workspace_id"`
		DisplayName   string `json:"display_name"`
		ReaderTitle   string `json:"reader_title"`
	}
}

func TestSecretInPlaceOfAPathIsNotPrinted(t *testing.T) {
	for _, c := range cases[mistakes]("mistakes.json").Paths {
		config := approvals.Config{Endpoints: []string{"https://127.0.0.1:1"}}
		if c.Setting == "token_file" {
			config.TokenFile = c.Path
		} else {
			config.CertificateFile, config.KeyFile = c.Path, c.Path
		}
		_, err := approvals.NewGate(config)
		if err == nil || !strings.Contains(err.Error(), c.Says) || strings.Contains(err.Error(), "hidden") {
			t.Errorf("%s: %v", c.Name, err)
		}
	}
}

// operationOf returns false if a field has a type that the compiler would reject.
func operationOf(fields map[string]any) (approvals.Operation, bool) {
	texts := map[string]string{}
	for name, value := range fields {
		text, isString := value.(string)
		if !isString {
			return approvals.Operation{}, false
		}
		texts[name] = text
	}
	return approvals.Operation{
		Namespace: texts["namespace"], WorkspaceID: texts["workspace_id"], Action: texts["action"], OnBehalfOf: texts["on_behalf_of"],
	}, true
}

func TestErrorNamesWhatIsWrongWithTheOperation(t *testing.T) {
	all := cases[mistakes]("mistakes.json")
	real := gateWith(t, approvals.Config{Endpoints: []string{run.Strict}, TokenFile: run.Tokens.Tenant})
	fake := approvalstest.New(t)
	for _, c := range all.Operations {
		fields := maps.Clone(all.Operation)
		maps.Copy(fields, c.Operation)
		operation, compiles := operationOf(fields)
		if !compiles {
			continue
		}
		gates := []*approvals.Gate{real}
		if c.Gate != "refused" { // The fake has no policy.
			gates = append(gates, fake.Gate)
		}
		for _, gate := range gates {
			_, err := gate.Require(ctx, operation)
			if outcome, _, _ := describeOutcome(err); outcome != c.Gate {
				t.Fatalf("%s: %v", c.Name, err)
			}
			for _, words := range c.Says {
				if !strings.Contains(err.Error(), words) {
					t.Errorf("%s: no %s in: %v", c.Name, words, err)
				}
			}
		}
	}
	equal(t, len(fake.Approvals()), 0)
}

func TestCallWaitsAsLongAsItAsksTo(t *testing.T) {
	t.Parallel()
	c := cases[mistakes]("mistakes.json").Wait
	gate := gateWith(t, approvals.Config{
		Endpoints: []string{run.Authority}, TokenFile: run.Tokens.Backend, Wait: c.Wait * time.Second, Deadline: c.Deadline * time.Second,
	})
	started := time.Now()
	_, err := gate.Require(ctx, operation("go-whole-wait"))
	if elapsed := time.Since(started); err == nil || elapsed.Seconds() < c.LastsAtLeast {
		t.Error(elapsed, err)
	}
}

func TestFakeHasWhatAPageShows(t *testing.T) {
	page, fake := cases[mistakes]("mistakes.json").Page, approvalstest.New(t)
	gate := fake.Gate
	must(gate.PutWorkspace(ctx, &pb.Workspace{Id: page.WorkspaceID, ParentId: approvals.Root, DisplayName: page.DisplayName}))
	operation := approvals.Operation{WorkspaceID: page.WorkspaceID, Action: page.Action, OnBehalfOf: approvals.Nobody}
	requested := must(gate.PrepareApproval(ctx, operation)).Approval
	equal(t, requested.Title, page.Title)
	equal(t, requested.ReaderView, nil)

	listed := must(first(gate.ListApprovals(ctx, nil)))
	equal(t, listed.Title, page.ReaderTitle)
	equal(t, listed.ReaderView.WorkspaceDisplayName, page.DisplayName)
	equal(t, listed.ReaderView.Approve, pb.Eligibility_ELIGIBILITY_ALLOWED)
	equal(t, listed.ReaderView.Deny, pb.Eligibility_ELIGIBILITY_ALLOWED)

	fake.Approve(listed.Id)
	view := must(gate.GetApproval(ctx, &pb.GetApprovalRequest{ApprovalId: listed.Id})).ReaderView
	equal(t, view.Approve, pb.Eligibility_ELIGIBILITY_NOT_PENDING)
	equal(t, view.Deny, pb.Eligibility_ELIGIBILITY_NOT_PENDING)
}

func TestCertificateForLocalhostIsAccepted(t *testing.T) {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(run.Secure.CACertificates))
	for _, name := range []string{"", run.Secure.Name} {
		gate := gateWith(t, approvals.Config{
			Endpoints: []string{strings.Replace(run.Secure.URL, "127.0.0.1", "localhost", 1)}, TokenFile: run.Tokens.Backend,
			TLS: &tls.Config{RootCAs: roots, ServerName: name},
		})
		if _, err := gate.GetStatus(ctx, &pb.GetStatusRequest{}); err != nil {
			t.Errorf("%q: %v", name, err)
		}
	}
}
