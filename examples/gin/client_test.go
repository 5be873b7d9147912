// Tests the client with the real gin, on which the client's own module must not depend.

package main

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/gin-gonic/gin"

	"example.com/approvals"
	"example.com/approvals/approvalstest"
)

func deleteHandler(gate *approvals.Gate, remove func(id string) error) gin.HandlerFunc {
	return func(c *gin.Context) {
		ctx := c.Request.Context()
		permit, err := gate.Require(ctx, approvals.Operation{
			WorkspaceID: c.Param("id"), Action: "delete_workspace", OnBehalfOf: c.GetString("user"),
		})
		if err != nil {
			approvals.WriteError(c.Writer, err)
			c.Abort()
			return
		}
		if err := permit.Run(ctx, func() error { return remove(c.Param("id")) }); err != nil {
			c.AbortWithError(http.StatusInternalServerError, err)
			return
		}
		c.Status(http.StatusNoContent)
	}
}

func deletion(*http.Request) (approvals.Operation, error) {
	return approvals.Operation{WorkspaceID: "w1", Action: "delete_workspace", OnBehalfOf: "sam"}, nil
}

func expectStatus(t *testing.T, handler http.Handler, status int) {
	t.Helper()
	server := httptest.NewServer(handler)
	defer server.Close()
	response, err := http.Post(server.URL+"/w1", "", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if response.StatusCode != status {
		t.Fatalf("got %s, want %d", response.Status, status)
	}
}

// expectRun makes a request before and after its approval.
func expectRun(t *testing.T, fake *approvalstest.Fake, handler http.Handler, status int, result approvals.OperationResult) {
	t.Helper()
	expectStatus(t, handler, http.StatusAccepted)
	fake.Approve(fake.Approvals()[0].Id)
	expectStatus(t, handler, status)
	// Middleware reports after the response, and Close waits for that.
	fake.Gate.Close()
	if reported := fake.Approvals()[0].Result; approvals.OperationResult(reported) != result {
		t.Error(reported)
	}
}

func TestReadmeHandlerRunsOnceAndReportsItsResult(t *testing.T) {
	for _, test := range []struct {
		err    error
		status int
		result approvals.OperationResult
	}{{nil, 204, approvals.Succeeded}, {errors.New("timeout"), 500, approvals.Unknown}} {
		fake := approvalstest.New(t)
		runs := 0
		engine := gin.New()
		engine.Use(func(c *gin.Context) { c.Set("user", "sam") })
		engine.POST("/:id", deleteHandler(fake.Gate, func(string) error {
			runs++
			return test.err
		}))
		expectRun(t, fake, engine, test.status, test.result)
		if runs != 1 {
			t.Errorf("ran %d times", runs)
		}
	}
}

type wrappingWriter struct{ http.ResponseWriter }

func (w wrappingWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func TestMiddlewarePanicsInsideGinBeforeAnythingElse(t *testing.T) {
	middleware := approvals.Middleware(approvalstest.New(t).Gate, func(r *http.Request) (approvals.Operation, error) {
		t.Error("the operation was built")
		return deletion(r)
	})
	next := func(c *gin.Context) http.Handler {
		return http.HandlerFunc(func(http.ResponseWriter, *http.Request) { c.Next() })
	}
	for name, adapter := range map[string]gin.HandlerFunc{
		"WrapH":          gin.WrapH(middleware(http.NotFoundHandler())),
		"without Abort":  func(c *gin.Context) { middleware(next(c)).ServeHTTP(c.Writer, c.Request) },
		"wrapped writer": func(c *gin.Context) { middleware(next(c)).ServeHTTP(wrappingWriter{c.Writer}, c.Request) },
		"with Abort": func(c *gin.Context) {
			middleware(next(c)).ServeHTTP(c.Writer, c.Request)
			c.Abort()
		},
	} {
		t.Run(name, func(t *testing.T) {
			var log strings.Builder
			engine := gin.New()
			engine.Use(gin.RecoveryWithWriter(&log), adapter)
			engine.POST("/:id", func(*gin.Context) { t.Error("the handler ran") })
			expectStatus(t, engine, http.StatusInternalServerError)
			if !strings.Contains(log.String(), "call Gate.Require in the handler") {
				t.Error(log.String())
			}
		})
	}
}

func TestMiddlewareAroundTheEngineSupportsEveryKindOfResponse(t *testing.T) {
	stream := func(c *gin.Context) {
		c.Stream(func(io.Writer) bool { return false })
	}
	hijack := func(c *gin.Context) {
		if connection, _, err := c.Writer.Hijack(); err == nil {
			fmt.Fprint(connection, "HTTP/1.1 502 Bad Gateway\r\n\r\n")
			connection.Close()
		}
	}
	for name, test := range map[string]struct {
		handler gin.HandlerFunc
		status  int
		result  approvals.OperationResult
	}{
		"conflict": {func(c *gin.Context) { c.Status(409) }, 409, approvals.Failed},
		"error":    {func(c *gin.Context) { c.Status(500) }, 500, approvals.Unknown},
		"stream":   {stream, 200, approvals.Succeeded},
		"hijack":   {hijack, 502, approvals.Unknown},
	} {
		t.Run(name, func(t *testing.T) {
			fake := approvalstest.New(t)
			engine := gin.New()
			engine.POST("/:id", test.handler)
			expectRun(t, fake, approvals.Middleware(fake.Gate, deletion)(engine), test.status, test.result)
		})
	}
}

func TestMiddlewareAroundTheEngineFlushes(t *testing.T) {
	fake := approvalstest.New(t)
	engine := gin.New()
	engine.POST("/:id", func(c *gin.Context) { c.Writer.Flush() })
	gated := approvals.Middleware(fake.Gate, deletion)(engine)
	expectStatus(t, gated, http.StatusAccepted)
	fake.Approve(fake.Approvals()[0].Id)
	response := httptest.NewRecorder()
	gated.ServeHTTP(response, httptest.NewRequest(http.MethodPost, "/w1", nil))
	if !response.Flushed {
		t.Error("the response was not flushed")
	}
}
