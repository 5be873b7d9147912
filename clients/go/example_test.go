package approvals_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"

	"example.com/approvals"
	"example.com/approvals/approvalstest"
	pb "example.com/approvals/approvalsv1"
)

func ExampleGate_Require() {
	fake, err := approvalstest.Start()
	if err != nil {
		log.Fatal(err)
	}
	defer fake.Close()
	ctx := context.Background()
	deletion := approvals.Operation{WorkspaceID: "w1", Action: "delete_workspace", OnBehalfOf: "sam@example.com"}

	_, err = fake.Gate.Require(ctx, deletion)
	var pending *approvals.Pending
	if !errors.As(err, &pending) {
		log.Fatal(err)
	}
	fmt.Println("waiting:", pending.Approval.GetTitle())
	fake.Approve(pending.Approval.GetId())

	permit, err := fake.Gate.Require(ctx, deletion)
	if err != nil {
		log.Fatal(err)
	}
	err = permit.Run(ctx, func() error {
		fmt.Println("deleted", permit.Operation.WorkspaceID)
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
	// Output:
	// waiting: Delete workspace in w1
	// deleted w1
}

func ExampleGate_ListApprovals() {
	fake, err := approvalstest.Start()
	if err != nil {
		log.Fatal(err)
	}
	defer fake.Close()
	ctx := context.Background()
	for _, id := range []string{"w1", "w2"} {
		rotation := approvals.Operation{WorkspaceID: id, Action: "rotate_keys", OnBehalfOf: approvals.Nobody}
		if _, err := fake.Gate.PrepareApproval(ctx, rotation); err != nil {
			log.Fatal(err)
		}
	}

	for approval, err := range fake.Gate.ListApprovals(ctx, &pb.ListApprovalsRequest{}) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(approval.GetTitle())
	}
	// Output:
	// Rotate keys in w2
	// Rotate keys in w1
}

func ExampleMiddleware() {
	fake, err := approvalstest.Start()
	if err != nil {
		log.Fatal(err)
	}
	defer fake.Close()
	gated := approvals.Middleware(fake.Gate, func(r *http.Request) (approvals.Operation, error) {
		user := "sam@example.com" // Take the user from your own authentication.
		return approvals.Operation{WorkspaceID: r.PathValue("id"), Action: "delete_workspace", OnBehalfOf: user}, nil
	})
	mux := http.NewServeMux()
	mux.Handle("DELETE /workspaces/{id}", gated(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, "deleted ", r.PathValue("id"))
	})))

	response := httptest.NewRecorder()
	mux.ServeHTTP(response, httptest.NewRequest(http.MethodDelete, "/workspaces/w1", nil))
	fmt.Println(response.Code, response.Body)
	// Output: 202 {"action":"delete_workspace","approval_id":"fake-1","reason":"","status":"pending_approval"}
}
