package approvals

import (
	"context"
	"errors"
	"time"
)

// requireForHandler returns the permit for a server's request, whose context is cancelled when the
// client disconnects. The handler should run even then, so that the approval is not used for nothing.
//
// After the context's deadline it returns no permit, because the client may already have a response,
// for example from http.TimeoutHandler.
func (g *Gate) requireForHandler(ctx context.Context, operation Operation) (*Permit, error) {
	if err := ctx.Err(); err != nil {
		return nil, &Unavailable{message: "the request has already ended", cause: err}
	}

	permit, err := g.requireWhileConnected(ctx, operation)
	if err != nil {
		return nil, err
	}

	// ctx.Err doesn't reveal a deadline that has passed after a disconnect.
	if deadline, ok := ctx.Deadline(); ok && !time.Now().Before(deadline) {
		permit.tryReport(ctx, report{Failed, "not started: the request had timed out"})
		return nil, &Unavailable{message: "the request timed out", cause: context.DeadlineExceeded}
	}
	return permit, nil
}

// requireWhileConnected asks for a permit. A disconnect ends the retries and the wait for a decision.
//
// The first call never waits, and its attempt in flight is not cancelled, because it may be consuming
// an approval that was given earlier.
func (g *Gate) requireWhileConnected(ctx context.Context, operation Operation) (*Permit, error) {
	permit, held := g.require(ctx, operation, callOptions{finishesAttempt: true})
	var pending *Pending
	if g.servers.config.Wait == 0 || !errors.As(held, &pending) {
		return permit, held
	}

	permit, err := g.Require(ctx, operation)
	if err != nil && ctx.Err() != nil {
		return nil, held
	}
	return permit, err
}
