#!/usr/bin/env bash
# echo 4.16.6 runs a net/http middleware through WrapMiddleware, and the handler returns a 409 error.
# One would expect the middleware to see that status, as it does when the handler writes it.
# Instead nothing has been written when the middleware's next handler returns, which in net/http means 200.
# Seen on 2027-01-01: the client gets 409 both times, but the middleware records 409 and then 200.
# This hurts middleware that audits results: it records a failed operation as a success.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
go mod init finding
go get github.com/labstack/echo/v4@v4.16.6

cat >main.go <<'GO'
package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"

	"github.com/labstack/echo/v4"
)

type recorder struct {
	http.ResponseWriter
	status int
}

func (r *recorder) WriteHeader(status int) {
	r.status = status
	r.ResponseWriter.WriteHeader(status)
}

func audit(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		recorder := &recorder{w, http.StatusOK}
		next.ServeHTTP(recorder, r)
		fmt.Print(r.URL.Path, ": middleware ", recorder.status)
	})
}

func main() {
	app := echo.New()
	app.Use(echo.WrapMiddleware(audit))
	app.DELETE("/written", func(c echo.Context) error { return c.NoContent(http.StatusConflict) })
	app.DELETE("/returned", func(echo.Context) error { return echo.ErrConflict })
	for _, path := range []string{"/written", "/returned"} {
		response := httptest.NewRecorder()
		app.ServeHTTP(response, httptest.NewRequest("DELETE", path, nil))
		fmt.Println(", client", response.Code)
	}
}
GO

got=$(go run -mod=mod .)
want='/written: middleware 409, client 409
/returned: middleware 200, client 409'
printf '%s\n' "$got"
if [ "$got" != "$want" ]; then
    printf 'The behaviour has changed. Expected:\n%s\n' "$want" >&2
    exit 1
fi
