package main

import (
	"context"
	"errors"
	"sync"

	"example.com/approvals"
	pb "example.com/approvals/approvalsv1"
)

// rootIDs has the top workspace of each tenant.
var rootIDs = map[string]string{
	"acme":   "019b6e2b-0a35-7c91-8f27-d4e0b6a81c59",
	"globex": "019b6e2b-1b80-74de-92a6-08c3f7d5e12a",
}

var errNoWorkspace = errors.New("there is no such workspace")

type workspace struct {
	name          string
	isDeleted     bool
	isRunning     bool
	secrets       map[string]string
	scopesByToken map[string][]string
	// isTreeOutdated is set until the authority has confirmed the deletion.
	isTreeOutdated bool
}

type summary struct {
	Name        string `json:"name"`
	IsRunning   bool   `json:"running"`
	SecretCount int    `json:"secrets"`
	TokenCount  int    `json:"tokens"`
}

// store stands in for a real product's database.
type store struct {
	mutex sync.Mutex
	// workspaces is keyed by tenant, and then by ID.
	workspaces map[string]map[string]*workspace
}

// sampleStore creates each tenant's workspaces, and registers them with the authority.
func sampleStore(ctx context.Context, gate *approvals.Gate) (*store, error) {
	workspaces := map[string]map[string]*workspace{"acme": {}, "globex": {}}
	for _, sample := range []*pb.Workspace{
		{Namespace: "acme", Id: rootIDs["acme"], ParentId: approvals.Root, DisplayName: "Acme"},
		{Namespace: "acme", Id: "019b6e2b-2c4f-7a18-b3d6-6f925d1e7a42", ParentId: rootIDs["acme"], DisplayName: "Payments"},
		{Namespace: "acme", Id: "019b6e2b-3e07-7f52-a981-2b7ce8c4903d", ParentId: rootIDs["acme"], DisplayName: "Analytics"},
		{Namespace: "globex", Id: rootIDs["globex"], ParentId: approvals.Root, DisplayName: "Globex"},
	} {
		if _, err := gate.PutWorkspace(ctx, sample); err != nil {
			return nil, err
		}
		workspaces[sample.Namespace][sample.Id] = &workspace{
			name: sample.DisplayName, isRunning: true, secrets: map[string]string{}, scopesByToken: map[string][]string{},
		}
	}
	return &store{workspaces: workspaces}, nil
}

func (s *store) list(tenant string) map[string]summary {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	summaries := map[string]summary{}
	for id, w := range s.workspaces[tenant] {
		if !w.isDeleted {
			summaries[id] = summary{w.name, w.isRunning, len(w.secrets), len(w.scopesByToken)}
		}
	}
	return summaries
}

// update fails only with errNoWorkspace, and has then changed nothing.
func (s *store) update(tenant, id string, change func(*workspace)) error {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	w, found := s.workspaces[tenant][id]
	if !found || w.isDeleted {
		return errNoWorkspace
	}
	change(w)
	return nil
}
