package main

import (
	"context"
	"errors"
	"sync"

	"example.com/approvals"
	pb "example.com/approvals/approvalsv1"
)

const rootID = "org"

var errNoWorkspace = errors.New("there is no such workspace")

type workspace struct {
	isDeleted     bool
	isRunning     bool
	secrets       map[string]string
	scopesByToken map[string][]string
}

type summary struct {
	IsRunning   bool `json:"running"`
	SecretCount int  `json:"secrets"`
	TokenCount  int  `json:"tokens"`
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
	for tenant := range workspaces {
		for _, sample := range []*pb.Workspace{
			{Namespace: tenant, Id: rootID, ParentId: approvals.Root},
			{Namespace: tenant, Id: "w1", ParentId: rootID, DisplayName: "Payments"},
			{Namespace: tenant, Id: "w2", ParentId: rootID, DisplayName: "Analytics"},
		} {
			if _, err := gate.PutWorkspace(ctx, sample); err != nil {
				return nil, err
			}
			workspaces[tenant][sample.Id] = &workspace{
				isRunning: true, secrets: map[string]string{}, scopesByToken: map[string][]string{},
			}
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
			summaries[id] = summary{w.isRunning, len(w.secrets), len(w.scopesByToken)}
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
