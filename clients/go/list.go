package approvals

import (
	"context"

	"google.golang.org/protobuf/proto"

	pb "example.com/approvals/approvalsv1"
)

// Iterator reads a list, and fetches each page when it reaches it:
//
//	for list.Next() {
//		fmt.Println(list.Current())
//	}
//	return list.Err()
type Iterator[T any] struct {
	fetch      func() (items []T, isLastPage bool, err error)
	items      []T
	current    T
	isLastPage bool
	err        error
}

// Next advances to the next item. It returns false at the end and after an error, so check Err.
func (i *Iterator[T]) Next() bool {
	for len(i.items) == 0 && !i.isLastPage && i.err == nil {
		i.items, i.isLastPage, i.err = i.fetch()
	}
	if len(i.items) == 0 || i.err != nil {
		return false
	}
	i.current, i.items = i.items[0], i.items[1:]
	return true
}

// Current returns the item that Next advanced to.
func (i *Iterator[T]) Current() T {
	return i.current
}

// Err returns the error that ended the list early, or nil.
func (i *Iterator[T]) Err() error {
	return i.err
}

// ListApprovals lists the matching approvals, newest first. For the other fields of a page, such as
// its budget uses, use Call.
func (g *Gate) ListApprovals(ctx context.Context, request *pb.ListApprovalsRequest) *Iterator[*pb.Approval] {
	next := &pb.ListApprovalsRequest{}
	proto.Merge(next, request)
	return &Iterator[*pb.Approval]{fetch: func() ([]*pb.Approval, bool, error) {
		page := &pb.ListApprovalsResponse{}
		err := g.Call(ctx, next, page)
		next.PageToken = page.NextPageToken
		return page.Approvals, page.NextPageToken == "", err
	}}
}

// ListWorkspaces lists the workspaces in order of ID, without deleted ones. A root has an empty
// ParentId, which you must replace with Root for PutWorkspace. With a role for a subtree, the list
// omits the parent of that subtree.
func (g *Gate) ListWorkspaces(ctx context.Context, request *pb.ListWorkspacesRequest) *Iterator[*pb.Workspace] {
	next := &pb.ListWorkspacesRequest{}
	proto.Merge(next, request)
	return &Iterator[*pb.Workspace]{fetch: func() ([]*pb.Workspace, bool, error) {
		page := &pb.ListWorkspacesResponse{}
		err := g.Call(ctx, next, page)
		next.PageToken = page.NextPageToken
		return page.Workspaces, page.NextPageToken == "", err
	}}
}

// ListStops lists the active stops, oldest first.
func (g *Gate) ListStops(ctx context.Context, request *pb.ListStopsRequest) *Iterator[*pb.Stop] {
	next := &pb.ListStopsRequest{}
	proto.Merge(next, request)
	return &Iterator[*pb.Stop]{fetch: func() ([]*pb.Stop, bool, error) {
		page := &pb.ListStopsResponse{}
		err := g.Call(ctx, next, page)
		next.PageToken = page.NextPageToken
		return page.Stops, page.NextPageToken == "", err
	}}
}
