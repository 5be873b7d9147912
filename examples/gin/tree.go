package main

import (
	"context"
	"log"
	"time"

	"example.com/approvals"
	pb "example.com/approvals/approvalsv1"
)

const treeUpdateInterval = time.Second

// keepTreeUpdated sends each deletion to the authority until it is confirmed. No request waits for
// that, so people can delete workspaces during an outage.
func keepTreeUpdated(ctx context.Context, gate *approvals.Gate, store *store) {
	for range time.Tick(treeUpdateInterval) {
		// The store is not locked during these calls.
		for _, deletion := range store.unconfirmedDeletions() {
			if err := gate.DeleteWorkspace(ctx, deletion); err != nil {
				log.Print("cannot update the tree yet: ", err)
				continue
			}
			store.confirm(deletion)
		}
	}
}

func (s *store) unconfirmedDeletions() []*pb.DeleteWorkspaceRequest {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	var deletions []*pb.DeleteWorkspaceRequest
	for tenant, workspaces := range s.workspaces {
		for id, w := range workspaces {
			if w.isTreeOutdated {
				deletions = append(deletions, &pb.DeleteWorkspaceRequest{Namespace: tenant, WorkspaceId: id})
			}
		}
	}
	return deletions
}

func (s *store) confirm(deletion *pb.DeleteWorkspaceRequest) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	s.workspaces[deletion.Namespace][deletion.WorkspaceId].isTreeOutdated = false
}
