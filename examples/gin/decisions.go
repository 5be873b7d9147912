package main

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"time"

	"github.com/gin-gonic/gin"
	"github.com/golang-jwt/jwt/v5"
	"google.golang.org/protobuf/encoding/protojson"

	"example.com/approvals"
	pb "example.com/approvals/approvalsv1"
)

// maxSilence is longer than the 15 s between the bookmarks of an idle stream.
const maxSilence = 20 * time.Second

// as returns a gate that calls as the user. Its token can approve, so it goes only to the
// authority, never to a browser or an agent.
func (s *server) as(user user) *approvals.Gate {
	return s.gate.WithToken(func(context.Context) (string, error) {
		// If roles can change, read the user again here, because a stream can outlast their role.
		return jwt.NewWithClaims(jwt.SigningMethodEdDSA, jwt.MapClaims{
			"iss":    "https://platform.example",
			"aud":    "approval-authority",
			"sub":    user.id,
			"groups": user.groups,
			"exp":    time.Now().Add(time.Minute).Unix(),
		}).SignedString(s.keys.issuer)
	})
}

func (s *server) listPending(c *gin.Context) {
	user := callerOf(c).user
	list := s.as(user).ListApprovals(c.Request.Context(), &pb.ListApprovalsRequest{
		Namespace: user.tenant, States: []pb.ApprovalState{pb.ApprovalState_APPROVAL_STATE_PENDING},
	})
	pending := []json.RawMessage{}
	for approval, err := range list {
		if err != nil {
			approvals.WriteError(c.Writer, err)
			return
		}
		encoded, err := protojson.Marshal(approval)
		if err != nil {
			c.AbortWithError(http.StatusInternalServerError, err)
			return
		}
		pending = append(pending, encoded)
	}
	c.JSON(http.StatusOK, pending)
}

func (s *server) decide(c *gin.Context) {
	var body struct {
		Decision string `json:"decision" binding:"oneof=approve deny"`
		// RequestHash comes from the request that the user saw.
		RequestHash string `json:"requestHash"`
		Reason      string `json:"reason"`
	}
	if !readBody(c, &body) {
		return
	}
	verdict := approvals.Verdict{Decision: approvals.Deny, Reason: body.Reason}
	if body.Decision == "approve" {
		verdict.Decision = approvals.Approve
	}
	user := callerOf(c).user
	shown := approvals.ShownApproval{Namespace: user.tenant, ID: c.Param("id"), RequestHash: body.RequestHash}
	decided, err := s.as(user).Decide(c.Request.Context(), shown, verdict)
	if err != nil {
		approvals.WriteError(c.Writer, err)
		return
	}
	c.JSON(http.StatusOK, gin.H{"state": decided.GetState().String()})
}

// followEvents sends server-sent events. The authority filters them by the user's permissions.
func (s *server) followEvents(c *gin.Context) {
	user := callerOf(c).user
	subscription := s.as(user).Subscribe(&pb.WatchApprovalsRequest{Namespace: user.tenant})
	defer subscription.Close()
	c.Stream(func(io.Writer) bool {
		// Next retries an outage for ever, so without a timeout the page would look live.
		ctx, cancel := context.WithTimeout(c.Request.Context(), maxSilence)
		defer cancel()
		message, err := subscription.Next(ctx)
		if errors.Is(err, context.DeadlineExceeded) {
			c.SSEvent("offline", "the approval authority is unavailable")
			return true
		}
		if err != nil {
			if ended, ok := errors.AsType[*approvals.SubscriptionError](err); ok {
				c.SSEvent("end", ended.Reason)
			}
			return false
		}
		if event := message.GetEvent(); event != nil {
			c.SSEvent("message", gin.H{"type": event.GetType().String(), "title": event.GetApproval().GetTitle()})
		} else {
			// Each stream starts with a bookmark. A page that lists the requests now misses nothing.
			c.SSEvent("bookmark", "connected")
		}
		return true
	})
}
