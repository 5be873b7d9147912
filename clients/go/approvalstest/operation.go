package approvalstest

import (
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"

	"google.golang.org/protobuf/types/known/structpb"
)

var (
	isNamespace = regexp.MustCompile("^[A-Za-z0-9_-]{0,63}$")
	isAction    = regexp.MustCompile("^[a-z0-9_.-]{1,64}$")
)

// operation has the fields that RequireApproval and PrepareApproval share.
type operation interface {
	GetNamespace() string
	GetWorkspaceId() string
	GetAction() string
	GetContext() *structpb.Struct
	GetOnBehalfOf() string
	GetReason() string
}

// checkOperation refuses the names and reasons that the authority would refuse.
func checkOperation(request operation) error {
	var problems []string
	if !isNamespace.MatchString(request.GetNamespace()) {
		problems = append(problems, "namespace must be 1 to 63 characters of A-Z, a-z, 0-9, '_' and '-'")
	}
	if id := request.GetWorkspaceId(); id == "" || !isPrintable(id, 512) {
		problems = append(problems, "workspace_id must be 1 to 512 bytes, without control characters")
	}
	if !isAction.MatchString(request.GetAction()) {
		problems = append(problems, "action must be 1 to 64 characters of a-z, 0-9, '_', '.' and '-'")
	}
	if user := request.GetOnBehalfOf(); !isPrintable(user, 256) || user != strings.TrimSpace(user) {
		problems = append(problems, "on_behalf_of must be at most 256 bytes, without control characters or surrounding spaces")
	}
	if utf8.RuneCountInString(request.GetReason()) > 2000 {
		problems = append(problems, "reason must be at most 2000 characters")
	}
	if len(problems) > 0 {
		return invalid(strings.Join(problems, "; "))
	}
	return nil
}

func isPrintable(text string, maxBytes int) bool {
	return len(text) <= maxBytes && !strings.ContainsFunc(text, unicode.IsControl)
}

// defaultTitle returns the title of a valid action that has none in the policy, such as "Rotate
// keys in w1".
func defaultTitle(request operation) string {
	words := strings.ReplaceAll(request.GetAction(), "_", " ")
	return strings.ToUpper(words[:1]) + words[1:] + " in " + request.GetWorkspaceId()
}
