package approvals

import "context"

// lifetime lasts until a gate or a subscription is closed, or its parent is. Unlike a derived
// context, it is not registered with its parent, so a gate that nobody closes can be collected.
type lifetime struct {
	parent *lifetime
	ctx    context.Context
	end    context.CancelFunc
}

func newLifetime(parent *lifetime) *lifetime {
	ctx, end := context.WithCancel(context.Background())
	return &lifetime{parent, ctx, end}
}

func (l *lifetime) hasEnded() bool {
	return l != nil && (l.ctx.Err() != nil || l.parent.hasEnded())
}

// bind returns a context that is also cancelled when the lifetime ends.
func (l *lifetime) bind(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	for ; l != nil; l = l.parent {
		stop := context.AfterFunc(l.ctx, cancel)
		context.AfterFunc(ctx, func() { stop() })
	}
	return ctx, cancel
}
