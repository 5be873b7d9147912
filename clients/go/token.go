package approvals

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"sync"
)

var tokenOrJWT = regexp.MustCompile(`\b(aa_[\w-]{43}|eyJ[\w-]+\.[\w-]+\.)`)

// TokenSource returns the current bearer token. It is called for each attempt, possibly from
// several goroutines. If it fails, the call is not sent, and its error is *Unavailable. It must
// return when its context is done.
type TokenSource func(context.Context) (string, error)

// StaticToken returns a source of one token.
func StaticToken(token string) TokenSource {
	return func(context.Context) (string, error) { return token, nil }
}

// WithToken returns a gate that calls with another token, such as that of a signed-in user. It
// shares this gate's connections, so make one for each call. You need not close it.
func (g *Gate) WithToken(token TokenSource) *Gate {
	if token == nil {
		// Calls must fail, rather than go out with the gate's client certificate alone.
		token = StaticToken("")
	}
	servers := *g.servers
	servers.config.Token = token
	servers.lifetime = newLifetime(servers.lifetime)
	return &Gate{&servers}
}

// current returns "" if there is no source.
func (source TokenSource) current(ctx context.Context) (string, error) {
	if source == nil {
		return "", nil
	}
	token, err := source(ctx)
	if err != nil {
		return "", fmt.Errorf("the token source failed: %w", err)
	}
	if !isToken(token) {
		return "", errors.New("the token source did not return a token")
	}
	return token, nil
}

// fileToken reads a file for each call, so that a new token takes effect at once. While the file is
// being replaced, it returns the last token.
func fileToken(path string) (TokenSource, error) {
	var mutex sync.Mutex
	last, err := readToken(path)
	return func(context.Context) (string, error) {
		mutex.Lock()
		defer mutex.Unlock()
		if token, err := readToken(path); err == nil {
			last = token
		}
		return last, nil
	}, err
}

func readToken(path string) (string, error) {
	text, err := os.ReadFile(path)
	if err != nil && tokenOrJWT.MatchString(path) {
		// The error would quote the path.
		return "", errors.New("TokenFile looks like a token: set it to a file's path, or set Token to StaticToken(token)")
	}
	if err != nil {
		return "", err
	}
	token := strings.TrimSpace(strings.TrimPrefix(string(text), "\ufeff"))
	if !isToken(token) {
		return "", fmt.Errorf("%s does not contain a token", path)
	}
	return token, nil
}

func isToken(text string) bool {
	return text != "" && !strings.ContainsFunc(text, func(c rune) bool { return c <= ' ' || c > '~' })
}
