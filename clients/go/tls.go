package approvals

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"net"
	"os"
	"sync/atomic"

	"google.golang.org/grpc/credentials"
)

// reloadingTLS reads the files of a Config for each new connection.
type reloadingTLS struct {
	credentials.TransportCredentials
	config    Config
	lastValid atomic.Pointer[tls.Config]
}

func newReloadingTLS(config Config) (*reloadingTLS, error) {
	loaded, err := config.loadTLS()
	if err != nil {
		return nil, err
	}
	r := &reloadingTLS{TransportCredentials: credentials.NewTLS(loaded), config: config}
	r.lastValid.Store(loaded)
	return r, nil
}

func (r *reloadingTLS) ClientHandshake(ctx context.Context, authority string, conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	// A renewal replaces the files one by one, so they may not match.
	if loaded, err := r.config.loadTLS(); err == nil {
		r.lastValid.Store(loaded)
	} else {
		slog.Warn("keeping the previous certificates", "error", err)
	}
	return credentials.NewTLS(r.lastValid.Load()).ClientHandshake(ctx, authority, conn)
}

func (r *reloadingTLS) Clone() credentials.TransportCredentials {
	return r
}

func (c *Config) hasTLS() bool {
	return c.TLS != nil || c.CAFile != "" || c.CertificateFile != ""
}

func (c *Config) loadTLS() (*tls.Config, error) {
	loaded := cmp.Or(c.TLS, &tls.Config{}).Clone()
	if c.CAFile != "" {
		pem, err := os.ReadFile(c.CAFile)
		if err != nil {
			return nil, fmt.Errorf("CAFile: %w", err)
		}
		loaded.RootCAs = x509.NewCertPool()
		if !loaded.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("%s: expected certificates in PEM", c.CAFile)
		}
	}
	if c.CertificateFile != "" {
		pair, err := tls.LoadX509KeyPair(c.CertificateFile, c.KeyFile)
		if err != nil {
			return nil, fmt.Errorf("%s and %s: %w", c.CertificateFile, c.KeyFile, err)
		}
		loaded.Certificates, loaded.GetClientCertificate = []tls.Certificate{pair}, nil
	}
	return loaded, nil
}
