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

var (
	olivia = user{id: "user_1", tenant: "acme", groups: []string{"approver/acme"}}
	sam    = user{id: "user_2", tenant: "acme", groups: []string{}}
	gustav = user{id: "user_3", tenant: "globex", groups: []string{"approver/globex"}}
)

// credentials stands in for a real product's sessions and API keys.
var credentials = map[string]caller{
	"olivia-session":   {user: olivia},
	"olivia-agent-key": {user: olivia, isAgent: true},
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
// the user or their agent made the request.
func refuseAgents(c *gin.Context) {
	if callerOf(c).isAgent {
		c.AbortWithStatusJSON(http.StatusForbidden, gin.H{"error": "only a signed-in person can do this"})
	}
}
