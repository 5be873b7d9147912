//go:build conformance

package approvals_test

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"example.com/approvals"
	pb "example.com/approvals/approvalsv1"
)

// heldCases are the scripted server's cases, selected by workspace.
var heldCases = []struct {
	workspace string
	grpc      codes.Code
}{
	{"the approval is pending", codes.FailedPrecondition},
	{"nobody can approve", codes.FailedPrecondition},
	{"another user was denied the same", codes.PermissionDenied},
	{"INVALID_ARGUMENT", codes.InvalidArgument},
	{"STOPPED", codes.PermissionDenied},
	{"UNAUTHENTICATED", codes.Unavailable},
	{"INTERNAL", codes.Unavailable},
	{"", codes.InvalidArgument},
}

func scripted(t *testing.T) *approvals.Gate {
	return gateWith(t, approvals.Config{Endpoints: []string{run.Endpoints["server"]}})
}

func operationFor(workspace string) (approvals.Operation, error) {
	switch workspace {
	case "":
		return approvals.Operation{}, errors.New("which workspace?")
	case "ungated":
		return approvals.Operation{}, approvals.ErrUngated
	}
	return approvals.Operation{WorkspaceID: workspace, Action: "delete_workspace", OnBehalfOf: "sam", Reason: "unused"}, nil
}

func TestMiddleware(t *testing.T) {
	done := 0
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		done++
		if permit := approvals.PermitFrom(r.Context()); (permit == nil) != (r.Header.Get("X-Workspace") == "ungated") {
			t.Error(permit)
		}
		w.WriteHeader(http.StatusNoContent)
	})
	gated := approvals.Middleware(scripted(t), func(r *http.Request) (approvals.Operation, error) {
		return operationFor(r.Header.Get("X-Workspace"))
	})(handler)
	ask := func(workspace string) *http.Response {
		request := httptest.NewRequest("DELETE", "/", nil)
		request.Header.Set("X-Workspace", workspace)
		response := httptest.NewRecorder()
		gated.ServeHTTP(response, request)
		return response.Result()
	}
	for _, c := range cases[mistakes]("mistakes.json").Responses {
		response := ask(c.Case)
		var body map[string]any
		if err := json.NewDecoder(response.Body).Decode(&body); err != nil {
			t.Fatal(err)
		}
		for name, value := range c.Body {
			c.Body[name] = cmp.Or(value, body[name])
		}
		if response.StatusCode != c.Status || !maps.Equal(body, c.Body) || response.Header.Get("Retry-After") != c.RetryAfter {
			t.Errorf("%s: %v %v", c.Case, response, body)
		}
	}
	equal(t, ask("").StatusCode, 400)
	if done != 0 || ask("an approval is consumed").StatusCode != 204 || ask("ungated").StatusCode != 204 || done != 2 {
		t.Error(done)
	}
}

func TestQueryOrBodyNeedsAContext(t *testing.T) {
	type coverageCase struct {
		Name, Query, Body string
		Chunked           bool
		Context           approvals.Context
		Status            int
	}
	gate := backend(t)
	for _, c := range cases[[]coverageCase]("coverage.json") {
		t.Run(c.Name, func(t *testing.T) {
			gated := approvals.Middleware(gate, func(*http.Request) (approvals.Operation, error) {
				covered := operation("go-coverage")
				covered.Context = c.Context
				return covered, nil
			})(http.NotFoundHandler())
			request := httptest.NewRequest("DELETE", "/"+c.Query, strings.NewReader(c.Body))
			if c.Chunked {
				request.ContentLength = -1
			}

			response := httptest.NewRecorder()
			gated.ServeHTTP(response, request)

			equal(t, response.Code, c.Status)
			equal(t, strings.Contains(response.Body.String(), "empty context"), c.Status == 400)
		})
	}
}

func TestRequestMessageNeedsAContext(t *testing.T) {
	for expected, covered := range map[codes.Code]approvals.Context{codes.InvalidArgument: nil, codes.FailedPrecondition: {}} {
		interceptor := approvals.UnaryServerInterceptor(backend(t), func(context.Context, any, string) (approvals.Operation, error) {
			return approvals.Operation{WorkspaceID: "go-message", Action: "delete_workspace", OnBehalfOf: "sam", Context: covered}, nil
		})

		_, err := interceptor(context.Background(), &pb.DeleteWorkspaceRequest{Force: true}, &grpc.UnaryServerInfo{}, nil)

		equal(t, status.Code(err), expected)
	}
}

func TestMiddlewareReportsTheResult(t *testing.T) {
	type resultCase struct {
		Status     int
		BreaksOff  bool `json:"breaks_off"`
		Middleware string
	}
	approver := newApprover(t)
	for _, c := range cases[[]resultCase]("results.json") {
		t.Run(fmt.Sprint(c.Status), func(t *testing.T) {
			gate := backend(t)
			id := pendingID(t, gate, "go-6")
			approver.decide(id, pb.Decision_DECISION_APPROVE)

			handler := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				w.WriteHeader(c.Status)
				if c.BreaksOff {
					fmt.Fprint(w, "progress")
					panic(http.ErrAbortHandler)
				}
			})
			gated := approvals.Middleware(gate, func(*http.Request) (approvals.Operation, error) { return operation("go-6"), nil })(handler)
			server := httptest.NewServer(gated)
			if response, err := http.Post(server.URL, "text/plain", nil); err == nil {
				response.Body.Close()
			}
			server.Close()
			// The response does not wait for the report, but this does.
			gate.Close()

			equal(t, approver.result(id).String(), "OPERATION_RESULT_"+c.Middleware)
			if c.BreaksOff {
				equal(t, approver.detail(id), fmt.Sprint("HTTP ", c.Status, ", the response did not complete"))
			} else if c.Middleware != "UNSPECIFIED" {
				equal(t, approver.detail(id), fmt.Sprint("HTTP ", c.Status))
			}
		})
	}
}

func TestInterceptorReportsTheCodeWithoutItsMessage(t *testing.T) {
	gate, approver := backend(t), newApprover(t)
	interceptor := approvals.UnaryServerInterceptor(gate, func(context.Context, any, string) (approvals.Operation, error) {
		return operation("go-codes"), nil
	})
	for _, c := range []struct {
		code   codes.Code
		result approvals.OperationResult
		detail string
	}{
		{codes.OK, approvals.Succeeded, "gRPC 0 OK"},
		{codes.NotFound, approvals.Failed, "gRPC 5 NotFound"},
		{codes.ResourceExhausted, approvals.Unknown, "gRPC 8 ResourceExhausted"},
	} {
		id := pendingID(t, gate, "go-codes")
		approver.decide(id, pb.Decision_DECISION_APPROVE)

		_, err := interceptor(ctx, nil, &grpc.UnaryServerInfo{}, func(context.Context, any) (any, error) {
			return nil, status.Error(c.code, "hunter2")
		})

		equal(t, status.Code(err), c.code)
		equal(t, approvals.OperationResult(approver.result(id)), c.result)
		equal(t, approver.detail(id), c.detail)
	}
}

type trackingWriter struct{ *httptest.ResponseRecorder }

func (w trackingWriter) Written() bool { return w.Body.Len() > 0 }

type countingWriter struct{ *httptest.ResponseRecorder }

func (w countingWriter) BytesWritten() int { return w.Body.Len() }

type wrappingWriter struct{ http.ResponseWriter }

func (w wrappingWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func TestMiddlewareDoesNotAskAfterTheResponse(t *testing.T) {
	gate, executed := backend(t), 0
	handler := http.HandlerFunc(func(http.ResponseWriter, *http.Request) { executed++ })
	gated := approvals.Middleware(gate, func(*http.Request) (approvals.Operation, error) { return operation("go-replay"), nil })(handler)
	newApprover(t).decide(pendingID(t, gate, "go-replay"), pb.Decision_DECISION_APPROVE)
	request := httptest.NewRequest("DELETE", "/", nil)
	for _, w := range []http.ResponseWriter{
		trackingWriter{httptest.NewRecorder()}, countingWriter{httptest.NewRecorder()}, wrappingWriter{trackingWriter{httptest.NewRecorder()}},
	} {
		w.Write([]byte("replayed"))
		gated.ServeHTTP(w, request)
	}
	// http.TimeoutHandler cancels the context when it responds.
	timedOut, cancel := context.WithCancel(ctx)
	cancel()
	gated.ServeHTTP(httptest.NewRecorder(), request.WithContext(timedOut))
	if executed != 0 {
		t.Fatal("the handler ran after the response")
	}
	if gated.ServeHTTP(trackingWriter{httptest.NewRecorder()}, request); executed != 1 {
		t.Fatal("the approval was consumed after the response")
	}
}

func TestInterceptor(t *testing.T) {
	interceptor := approvals.UnaryServerInterceptor(scripted(t), func(_ context.Context, request any, method string) (approvals.Operation, error) {
		if method != "/workspaces.v1.Workspaces/Delete" {
			t.Error(method)
		}
		return operationFor(request.(string))
	})
	done := 0
	ask := func(workspace string) error {
		info := &grpc.UnaryServerInfo{FullMethod: "/workspaces.v1.Workspaces/Delete"}
		_, err := interceptor(ctx, workspace, info, func(ctx context.Context, _ any) (any, error) {
			done++
			if permit := approvals.PermitFrom(ctx); (permit == nil) != (workspace == "ungated") {
				t.Error(permit)
			}
			return nil, nil
		})
		return err
	}
	for _, c := range heldCases {
		if err := ask(c.workspace); status.Code(err) != c.grpc {
			t.Errorf("%s: %v", c.workspace, err)
		}
	}
	if done != 0 || ask("an approval is consumed") != nil || ask("ungated") != nil || done != 2 {
		t.Error(done)
	}
}
