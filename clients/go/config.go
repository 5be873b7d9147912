package approvals

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
)

// Config is the configuration of a gate.
type Config struct {
	// Endpoints are the servers of one authority, such as https://approvals.example.com:50051. They
	// need not be running yet.
	Endpoints []string
	// KeepOrder tries the endpoints in the given order. By default the gate shuffles them once, so
	// that gates spread their load.
	KeepOrder bool
	// TokenFile holds the bearer token. It is read for each call: to renew the token, replace the
	// file.
	TokenFile string
	// Token provides the bearer token, if there is no TokenFile.
	Token TokenSource
	// TLS verifies the servers and identifies the client. Default: the operating system's root CAs.
	TLS *tls.Config
	// CAFile, CertificateFile and KeyFile are in PEM, and override those parts of TLS. They are read
	// for each new connection: to renew a certificate, replace its files. While they are invalid or
	// don't match, the last valid ones apply.
	CAFile, CertificateFile, KeyFile string
	// AllowPlaintext allows endpoints without TLS on other hosts, for a service mesh that encrypts the
	// connection.
	AllowPlaintext bool
	// Deadline is the maximum duration of a call, including retries. At most an hour. Default: 10
	// s.
	Deadline time.Duration
	// Wait is how long the authority may wait for a decision: at most a minute, and less than the
	// deadline. It ends after four fifths of the deadline at the latest. Default: no wait.
	Wait time.Duration
	// DialOptions apply to every connection, for example to add tracing. They come before the gate's
	// own options, so they cannot replace its TLS or keepalive. Pass tokens as Token, not here.
	//
	// An interceptor must not retry streams: it would resend the old cursor, and repeat events.
	DialOptions []grpc.DialOption
}

func (c *Config) check() error {
	if c.Deadline == 0 {
		c.Deadline = 10 * time.Second
	}
	switch {
	case len(c.Endpoints) == 0:
		return errors.New("Endpoints: at least one server is required")
	case c.Token != nil && c.TokenFile != "":
		return errors.New("set either Token or TokenFile")
	case (c.CertificateFile == "") != (c.KeyFile == ""):
		return errors.New("set both CertificateFile and KeyFile")
	case strings.Contains(c.CAFile+c.CertificateFile+c.KeyFile, "-----BEGIN"):
		// The error of a read would quote the private key.
		return errors.New("CAFile, CertificateFile and KeyFile: each must be the path of a file, not its contents")
	case c.Deadline < 0 || c.Deadline > time.Hour:
		return errors.New("Deadline: must be at most an hour")
	case c.Wait < 0 || c.Wait >= c.Deadline || c.Wait > time.Minute:
		return errors.New("Wait: must be less than the deadline, and at most a minute")
	}
	return nil
}

// The flow-control windows of HTTP/2.
const (
	// callWindowBytes holds the largest response that gRPC accepts, so the server never waits a round
	// trip for more.
	callWindowBytes = 4 << 20
	// subscriptionWindowBytes limits what an idle subscriber buffers.
	subscriptionWindowBytes = 64 << 10
	connectionWindowBytes   = 16 << 20
)

// connect returns a lazy connection to one endpoint.
func (c *Config) connect(
	endpoint string, secure credentials.TransportCredentials, streamWindowBytes int32,
) (*grpc.ClientConn, error) {
	if tokenOrJWT.MatchString(endpoint) {
		return nil, errors.New("an endpoint looks like a token: set it to the server's URL")
	}
	at, err := parseEndpoint(endpoint)
	if err != nil || at.Hostname() == "" || strings.Trim(at.Path, "/") != "" || at.Scheme != "https" && at.Scheme != "http" {
		return nil, fmt.Errorf("%s: must be a URL with a scheme: https://HOST:PORT, or http://HOST:PORT on this machine", endpoint)
	}

	host, port := at.Hostname(), at.Port()
	transport := insecure.NewCredentials()
	switch {
	case at.Scheme == "https":
		transport = secure
		port = cmp.Or(port, "443")
	case c.hasTLS():
		return nil, fmt.Errorf("%s: is not an https URL", endpoint)
	case !c.AllowPlaintext && !isLoopback(host):
		return nil, fmt.Errorf("%s: is a remote address without TLS; use https, or set AllowPlaintext", endpoint)
	default:
		port = cmp.Or(port, "80")
	}

	options := []grpc.DialOption{
		grpc.WithTransportCredentials(transport),
		// The DNS resolver would wait for a TXT record, and some networks never answer that query.
		grpc.WithDisableServiceConfig(),
		// Idle connections are pinged too, so that the next call does not hit a dead one.
		grpc.WithKeepaliveParams(keepalive.ClientParameters{
			Time: 10 * time.Second, Timeout: 5 * time.Second, PermitWithoutStream: true,
		}),
		// Without this, a server that has recovered is not retried for up to two minutes.
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff: backoff.Config{BaseDelay: 100 * time.Millisecond, Multiplier: 2, Jitter: 0.2, MaxDelay: 5 * time.Second},
			// This includes the TLS handshake, which a busy load balancer finishes late.
			MinConnectTimeout: 10 * time.Second,
		}),
	}

	if at.Scheme == "http" {
		// A proxy from HTTPS_PROXY could read the token.
		options = append(options, grpc.WithNoProxy())
	}
	if host == "localhost" {
		// Many systems try ::1 first, where another user of the machine could listen. The certificate
		// is still verified against the name, unless the TLS settings have their own.
		if c.TLS == nil || c.TLS.ServerName == "" {
			options = append(options, grpc.WithAuthority(net.JoinHostPort(host, port)))
		}
		host = "127.0.0.1"
	}

	// To size its default windows, gRPC answers each response with a ping, which wakes both sides twice
	// more for every call.
	windows := []grpc.DialOption{
		grpc.WithStaticStreamWindowSize(streamWindowBytes),
		grpc.WithStaticConnWindowSize(connectionWindowBytes),
	}
	return grpc.NewClient(net.JoinHostPort(host, port), slices.Concat(windows, c.DialOptions, options)...)
}

// parseEndpoint accepts an address on this machine without a scheme, because
// `approval-authority dev` exports none.
func parseEndpoint(endpoint string) (*url.URL, error) {
	local, err := url.Parse("http://" + endpoint)
	if err == nil && !strings.Contains(endpoint, "://") && isLoopback(local.Hostname()) {
		return local, nil
	}
	return url.Parse(endpoint)
}

func isLoopback(host string) bool {
	return host == "localhost" || net.ParseIP(host).IsLoopback()
}
