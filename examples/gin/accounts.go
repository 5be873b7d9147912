package main

import (
	"net/http"
	"strings"

	"github.com/gin-gonic/gin"
)

type user struct {
	id     string
	tenant string
	// groups give the user roles at the authority: see policy.toml.
	groups []string
}

// caller is a signed-in user, or an agent that holds the user's API key.
type caller struct {
	user
	isAgent bool
}

// Olivia and Omar own Acme, Sam is a member, and Gustav owns another tenant.
var (
	olivia = user{id: "019b6e2a-41c7-7d03-9a5e-c28f6b10e4d7", tenant: "acme", groups: []string{"approver/acme"}}
	omar   = user{id: "019b6e2a-58f2-7b6c-8e14-73a9d05c2f81", tenant: "acme", groups: []string{"approver/acme"}}
	sam    = user{id: "019b6e2a-6d19-7e48-b7c2-1e64f8a3905b", tenant: "acme", groups: []string{}}
	gustav = user{id: "019b6e2a-83ae-7125-a0d9-95b7c41e68f3", tenant: "globex", groups: []string{"approver/globex"}}
)

// credentials stands in for a real product's sessions and API keys.
var credentials = map[string]caller{
	"olivia-session":   {user: olivia},
	"olivia-agent-key": {user: olivia, isAgent: true},
	"omar-session":     {user: omar},
	"sam-session":      {user: sam},
	"sam-agent-key":    {user: sam, isAgent: true},
	"gustav-session":   {user: gustav},
}

func authenticate(c *gin.Context) {
	caller, found := credentials[strings.TrimPrefix(c.GetHeader("Authorization"), "Bearer ")]
	if !found {
		c.AbortWithStatusJSON(http.StatusUnauthorized, gin.H{"error": "sign in first"})
		return
	}
	c.Set("caller", caller)
}

func callerOf(c *gin.Context) caller {
	return c.MustGet("caller").(caller)
}

// refuseAgents must guard every route that signs a user's token. The authority cannot tell whether
// the user or their agent made the request, so with self_approval, nothing else keeps an agent from
// approving its own operation.
func refuseAgents(c *gin.Context) {
	if callerOf(c).isAgent {
		c.AbortWithStatusJSON(http.StatusForbidden, gin.H{"error": "only a signed-in person can do this"})
	}
}
