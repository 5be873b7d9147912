package approvalstest

import (
	"cmp"
	"context"
	"regexp"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	pb "example.com/approvals/approvalsv1"
)

const (
	maxNameChars = 200
	maxTags      = 16
)

var (
	controlCharacter = regexp.MustCompile(`\p{Cc}`)
	validTag         = regexp.MustCompile("^[a-z0-9_.-]{1,63}$")
)

// tree has the workspaces of one namespace. Deleted ones keep their place.
type tree struct {
	workspaces map[string]*pb.Workspace
	deleted    map[string]bool
}

func (t *tree) isInSubtree(id, root string) bool {
	return id != "" && (id == root || t.isInSubtree(t.workspaces[id].GetParentId(), root))
}

func (s *service) tree(namespace string) *tree {
	namespace = orDefault(namespace)
	if s.trees[namespace] == nil {
		s.trees[namespace] = &tree{map[string]*pb.Workspace{}, map[string]bool{}}
	}
	return s.trees[namespace]
}

func (s *service) PutWorkspace(_ context.Context, request *pb.PutWorkspaceRequest) (*pb.PutWorkspaceResponse, error) {
	workspace := request.Workspace
	tree := s.tree(workspace.GetNamespace())
	switch {
	case workspace.GetId() == "" || !areValidTags(workspace.Tags.GetNames()):
		return nil, refusal(codes.InvalidArgument, "FIELD_INVALID")
	case tree.isInSubtree(workspace.ParentId, workspace.Id):
		return nil, refusal(codes.InvalidArgument, "WORKSPACE_CYCLE")
	case tree.deleted[workspace.ParentId]:
		return nil, refusal(codes.FailedPrecondition, "WORKSPACE_DELETED")
	case workspace.ParentId != "" && tree.workspaces[workspace.ParentId] == nil:
		return nil, refusal(codes.FailedPrecondition, "PARENT_NOT_FOUND")
	}

	old := tree.workspaces[workspace.Id]
	tags := cmp.Or(workspace.Tags, old.GetTags()).GetNames()
	slices.Sort(tags)
	workspace.Tags = &pb.WorkspaceTags{Names: slices.Compact(tags)}
	workspace.Namespace = orDefault(workspace.Namespace)
	workspace.DisplayName = cleanName(workspace.DisplayName)
	tree.workspaces[workspace.Id] = workspace
	delete(tree.deleted, workspace.Id)

	switch {
	case old == nil:
	case old.ParentId != workspace.ParentId:
		s.cancelSubtree(old.Namespace, old.Id, pb.CancellationCause_CANCELLATION_CAUSE_WORKSPACE_MOVED)
	case !proto.Equal(old.Tags, workspace.Tags):
		s.cancelSubtree(old.Namespace, old.Id, pb.CancellationCause_CANCELLATION_CAUSE_WORKSPACE_TAGS_CHANGED)
	}
	return &pb.PutWorkspaceResponse{Workspace: workspace}, nil
}

func (s *service) ListWorkspaces(_ context.Context, request *pb.ListWorkspacesRequest) (*pb.ListWorkspacesResponse, error) {
	tree := s.tree(request.Namespace)
	var listed []*pb.Workspace
	for id, workspace := range tree.workspaces {
		isRequested := len(request.WorkspaceIds) == 0 || slices.Contains(request.WorkspaceIds, id)
		if isRequested && !tree.deleted[id] && id > request.PageToken {
			listed = append(listed, workspace)
		}
	}
	slices.SortFunc(listed, func(a, b *pb.Workspace) int { return cmp.Compare(a.Id, b.Id) })
	page, token := firstPage(listed, request.PageSize)
	return &pb.ListWorkspacesResponse{Workspaces: page, NextPageToken: token}, nil
}

func (s *service) DeleteWorkspace(_ context.Context, request *pb.DeleteWorkspaceRequest) (*pb.DeleteWorkspaceResponse, error) {
	if request.WorkspaceId == "" {
		return nil, refusal(codes.InvalidArgument, "FIELD_INVALID")
	}
	tree := s.tree(request.Namespace)
	for id, workspace := range tree.workspaces {
		if !tree.deleted[id] && tree.isInSubtree(workspace.ParentId, request.WorkspaceId) {
			if !request.Force {
				return nil, refusal(codes.FailedPrecondition, "WORKSPACE_HAS_CHILDREN")
			}
			tree.deleted[id] = true
		}
	}
	tree.deleted[request.WorkspaceId] = true
	s.cancelSubtree(request.Namespace, request.WorkspaceId, pb.CancellationCause_CANCELLATION_CAUSE_WORKSPACE_DELETED)
	return &pb.DeleteWorkspaceResponse{}, nil
}

func (s *service) cancelSubtree(namespace, root string, cause pb.CancellationCause) {
	for _, approval := range s.approvals {
		if isOpen(approval) && approval.Namespace == orDefault(namespace) && s.tree(namespace).isInSubtree(approval.WorkspaceId, root) {
			setState(approval, cancelled)
			approval.Cancellation = &pb.Cancellation{Cause: cause}
		}
	}
}

func cleanName(name string) string {
	characters := []rune(controlCharacter.ReplaceAllString(name, " "))
	if len(characters) > maxNameChars {
		characters = append(characters[:maxNameChars-1], '…')
	}
	return string(characters)
}

func areValidTags(tags []string) bool {
	return len(tags) <= maxTags && !slices.ContainsFunc(tags, func(tag string) bool { return !validTag.MatchString(tag) })
}
