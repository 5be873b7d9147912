package main

import (
	"example.com/approvals"
	"github.com/jackc/pgx/v5/pgxpool"
)

// limit is the least that any service with four durable steps could do: each step is a call that
// needs no approval, followed by one INSERT.
func (g gates) limit(databaseURL string) system {
	pool := must(pgxpool.New(ctx, databaseURL))
	must(pool.Exec(ctx, "CREATE TABLE steps (id text, step text, PRIMARY KEY (id, step))"))

	step := func(id, name string) {
		must(g.backend.Require(ctx, approvals.Operation{WorkspaceID: "w1", Action: "read", OnBehalfOf: approvals.Nobody}))
		must(pool.Exec(ctx, "INSERT INTO steps (id, step) VALUES ($1, $2)", id, name))
	}
	return system{"limit", func(id string, _ bool) request {
		step(id, "requested")
		return request{
			approve: func() { step(id, "approved") },
			finish: func() {
				step(id, "consumed")
				execute(id)
				step(id, "reported")
			},
		}
	}}
}
