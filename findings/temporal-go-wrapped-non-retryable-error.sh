#!/usr/bin/env bash
# In Temporal's Go SDK 1.53.0, an activity returns a non-retryable error, wrapped with %w for context.
# One would expect a single attempt, because errors.As still finds the non-retryable error.
# Instead the SDK looks only at the outermost error, and marks the failure as retryable.
# Seen on 2027-01-01, in the SDK's test environment: 1 attempt unwrapped, and all 3 when wrapped.
# This hurts activities that end on a final answer, such as a denial: they keep asking.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
go mod init finding
go get go.temporal.io/sdk@v1.53.0 google.golang.org/grpc@v1.86.0

cat >main.go <<'GO'
package main

import (
	"fmt"
	"log/slog"
	"time"

	"go.temporal.io/sdk/temporal"
	"go.temporal.io/sdk/testsuite"
	"go.temporal.io/sdk/workflow"
)

func countAttempts(failure error) (attempts int) {
	activity := func() error {
		attempts++
		return failure
	}
	var suite testsuite.WorkflowTestSuite
	suite.SetLogger(slog.New(slog.DiscardHandler))
	environment := suite.NewTestWorkflowEnvironment()
	environment.RegisterActivity(activity)
	environment.ExecuteWorkflow(func(ctx workflow.Context) error {
		options := workflow.ActivityOptions{StartToCloseTimeout: time.Minute, RetryPolicy: &temporal.RetryPolicy{MaximumAttempts: 3}}
		return workflow.ExecuteActivity(workflow.WithActivityOptions(ctx, options), activity).Get(ctx, nil)
	})
	return attempts
}

func main() {
	denial := temporal.NewNonRetryableApplicationError("denied", "Denied", nil)
	fmt.Println("unwrapped:", countAttempts(denial))
	fmt.Println("wrapped:", countAttempts(fmt.Errorf("deleting w1: %w", denial)))
}
GO

got=$(go run -mod=mod .)
want='unwrapped: 1
wrapped: 3'
printf '%s\n' "$got"
if [ "$got" != "$want" ]; then
    printf 'The behaviour has changed. Expected:\n%s\n' "$want" >&2
    exit 1
fi
