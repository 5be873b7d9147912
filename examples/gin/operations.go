package main

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"log"
	"net/http"

	"github.com/gin-gonic/gin"

	"example.com/approvals"
)

// execute changes a workspace, for an agent only with an approval. If it returns false, it has
// changed nothing, and has sent the response.
//
// The effect is an argument, so it cannot happen just because a handler forgets to return.
func (s *server) execute(c *gin.Context, operation approvals.Operation, change func(*workspace)) bool {
	caller := callerOf(c)
	operation.Namespace = caller.tenant
	operation.OnBehalfOf = caller.id
	operation.Reason = c.GetHeader("X-Reason")

	// Check first, so that a request that fails anyway uses up no approval.
	if _, found := s.store.list(caller.tenant)[operation.WorkspaceID]; !found {
		c.AbortWithStatusJSON(http.StatusNotFound, gin.H{"error": errNoWorkspace.Error()})
		return false
	}
	// Continue if the client disconnects, because the approval may be used already.
	ctx := context.WithoutCancel(c.Request.Context())
	result := approvals.Unknown // after a panic
	if caller.isAgent {
		permit, err := s.gate.Require(ctx, operation)
		if err != nil {
			if pending, ok := errors.AsType[*approvals.Pending](err); ok {
				// Our users cannot sign in to the authority's inbox. If you have a page, link to it here.
				pending.URL = ""
			}
			approvals.WriteError(c.Writer, err)
			c.Abort()
			return false
		}
		defer func() {
			if err := permit.Report(ctx, result); err != nil {
				log.Print("cannot report the result: ", err)
			}
		}()
	}
	if err := s.store.update(caller.tenant, operation.WorkspaceID, change); err != nil {
		result = approvals.Failed
		c.AbortWithStatusJSON(http.StatusNotFound, gin.H{"error": err.Error()})
		return false
	}
	result = approvals.Succeeded
	return true
}

// readBody parses the request's JSON. If it returns false, it has sent the response.
func readBody(c *gin.Context, body any) bool {
	// BindJSON would answer 400 without saying why.
	err := c.ShouldBindJSON(body)
	if err != nil {
		c.AbortWithStatusJSON(http.StatusBadRequest, gin.H{"error": "the body is invalid: " + err.Error()})
	}
	return err == nil
}

func (s *server) listWorkspaces(c *gin.Context) {
	c.JSON(http.StatusOK, s.store.list(callerOf(c).tenant))
}

func (s *server) deleteWorkspace(c *gin.Context) {
	id := c.Param("id")
	if id == rootIDs[callerOf(c).tenant] {
		c.AbortWithStatusJSON(http.StatusConflict, gin.H{"error": "the root cannot be deleted"})
		return
	}
	operation := approvals.Operation{WorkspaceID: id, Action: "delete_workspace"}
	// The deletion and the duty to update the tree are one change, so an outage loses neither.
	if s.execute(c, operation, func(w *workspace) { w.isDeleted, w.isTreeOutdated = true, true }) {
		c.JSON(http.StatusOK, gin.H{"status": "deleted"})
	}
}

func (s *server) deprovisionWorkspace(c *gin.Context) {
	operation := approvals.Operation{WorkspaceID: c.Param("id"), Action: "deprovision_workspace"}
	if s.execute(c, operation, func(w *workspace) { w.isRunning = false }) {
		c.JSON(http.StatusOK, gin.H{"status": "deprovisioned"})
	}
}

func (s *server) writeSecret(c *gin.Context) {
	var body struct {
		Value string `json:"value" binding:"required"`
	}
	if !readBody(c, &body) {
		return
	}
	id := c.Param("id")
	name := c.Param("name")
	digest, err := approvals.SecretDigest(s.keys.digest, callerOf(c).tenant, id, name, []byte(body.Value))
	if err != nil {
		c.AbortWithError(http.StatusInternalServerError, err)
		return
	}
	operation := approvals.Operation{
		WorkspaceID: id, Action: "secret_write", Context: map[string]any{"name": name, "value_digest": digest},
	}
	if s.execute(c, operation, func(w *workspace) { w.secrets[name] = body.Value }) {
		c.JSON(http.StatusOK, gin.H{"status": "written"})
	}
}

func (s *server) mintToken(c *gin.Context) {
	var body struct {
		Scopes []string `json:"scopes" binding:"required"`
	}
	if !readBody(c, &body) {
		return
	}
	random := make([]byte, 32)
	if _, err := rand.Read(random); err != nil {
		c.AbortWithError(http.StatusInternalServerError, err)
		return
	}
	token := hex.EncodeToString(random)
	operation := approvals.Operation{
		WorkspaceID: rootIDs[callerOf(c).tenant], Action: "org_token_mint", Context: map[string]any{"scopes": body.Scopes},
	}
	if s.execute(c, operation, func(w *workspace) { w.scopesByToken[token] = body.Scopes }) {
		c.JSON(http.StatusOK, gin.H{"status": "minted", "token": token})
	}
}
