//go:build conformance

package approvals_test

import (
	"context"
	"encoding/json"
	"errors"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"example.com/approvals"
	pb "example.com/approvals/approvalsv1"
)

// TestSubscriptionConformanceCases subscribes to servers that follow the shared conformance cases.
func TestSubscriptionConformanceCases(t *testing.T) {
	type subscriptions struct {
		Cases []struct {
			Name           string
			Request        json.RawMessage
			Cursors        []string
			SnapshotCounts []int `json:"snapshot_counts"`
			Ends           *string
		}
	}
	for _, c := range cases[subscriptions]("subscription.json").Cases {
		t.Run(c.Name, func(t *testing.T) {
			t.Parallel()
			request := &pb.WatchApprovalsRequest{}
			if err := protojson.Unmarshal(c.Request, request); err != nil {
				t.Fatal(err)
			}
			request.WorkspaceIds = []string{c.Name}
			subscription := gateWith(t, approvals.Config{Endpoints: []string{run.Endpoints["server"]}}).Subscribe(request)
			defer subscription.Close()
			ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
			defer cancel()
			for i, cursor := range c.Cursors {
				message, err := subscription.Next(ctx)
				if err != nil || message.GetCursor() != cursor {
					t.Fatalf("%d: %v, %v", i, message, err)
				}
				if c.SnapshotCounts != nil && c.SnapshotCounts[i] != subscription.SnapshotCount {
					t.Fatalf("%d: %d", i, subscription.SnapshotCount)
				}
			}
			if c.Ends == nil {
				return
			}
			var ended *approvals.SubscriptionError
			if _, err := subscription.Next(ctx); !errors.As(err, &ended) || ended.Reason != *c.Ends {
				t.Fatal(err)
			}
		})
	}
}
