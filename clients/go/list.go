package approvals

import (
	"context"
	"iter"

	"google.golang.org/protobuf/proto"

	pb "example.com/approvals/approvalsv1"
)

// ListApprovals lists the matching approvals, newest first. For the other fields of a page, such as
// its budget uses, use Call.
//
// It fetches each page when the loop reaches it. An error ends the list, so check it for each item.
func (g *Gate) ListApprovals(ctx context.Context, request *pb.ListApprovalsRequest) iter.Seq2[*pb.Approval, error] {
	return allPages(request.GetPageToken(), func(token string) ([]*pb.Approval, string, error) {
		next := &pb.ListApprovalsRequest{}
		proto.Merge(next, request)
		next.PageToken = token
		page := &pb.ListApprovalsResponse{}
		err := g.Call(ctx, next, page)
		return page.Approvals, page.NextPageToken, err
	})
}

// ListWorkspaces lists the workspaces in order of ID, without deleted ones. A root has an empty
// ParentId, which you must replace with Root for PutWorkspace. With a role for a subtree, the list
// omits the parent of that subtree.
//
// It fetches each page when the loop reaches it. An error ends the list, so check it for each item.
func (g *Gate) ListWorkspaces(ctx context.Context, request *pb.ListWorkspacesRequest) iter.Seq2[*pb.Workspace, error] {
	return allPages(request.GetPageToken(), func(token string) ([]*pb.Workspace, string, error) {
		next := &pb.ListWorkspacesRequest{}
		proto.Merge(next, request)
		next.PageToken = token
		page := &pb.ListWorkspacesResponse{}
		err := g.Call(ctx, next, page)
		return page.Workspaces, page.NextPageToken, err
	})
}

// ListStops lists the active stops, oldest first, or with Resumed the past stops, newest first.
//
// It fetches each page when the loop reaches it. An error ends the list, so check it for each item.
func (g *Gate) ListStops(ctx context.Context, request *pb.ListStopsRequest) iter.Seq2[*pb.Stop, error] {
	return allPages(request.GetPageToken(), func(token string) ([]*pb.Stop, string, error) {
		next := &pb.ListStopsRequest{}
		proto.Merge(next, request)
		next.PageToken = token
		page := &pb.ListStopsResponse{}
		err := g.Call(ctx, next, page)
		return page.Stops, page.NextPageToken, err
	})
}

// allPages yields the items of each page. Every loop over the result starts at firstToken.
func allPages[T any](firstToken string, fetch func(token string) (items []*T, nextToken string, err error)) iter.Seq2[*T, error] {
	return func(yield func(*T, error) bool) {
		token := firstToken
		for {
			items, nextToken, err := fetch(token)
			if err != nil {
				yield(nil, err)
				return
			}
			for _, item := range items {
				if !yield(item, nil) {
					return
				}
			}
			if nextToken == "" {
				return
			}
			token = nextToken
		}
	}
}
