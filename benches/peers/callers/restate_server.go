package main

import (
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

const (
	restateStartTimeout = 2 * time.Minute
	restatePollInterval = 100 * time.Millisecond
)

// On two cores, one partition was faster than 4 or the default of 24.
const restateConfig = `
default-num-partitions = 1
disable-telemetry = true
log-filter = "error"
listen-mode = "tcp"
bind-ip = "127.0.0.1"
advertised-host = "127.0.0.1"
bind-address = %q

[admin]
bind-address = %q

[ingress]
bind-address = %q
`

// restateServer is a single node, which keeps its data in its embedded store.
type restateServer struct {
	process        *exec.Cmd
	admin, ingress string
}

func startRestate(directory string) restateServer {
	admin, ingress := freeAddress(), freeAddress()
	config := filepath.Join(directory, "restate.toml")
	check(os.WriteFile(config, fmt.Appendf(nil, restateConfig, freeAddress(), admin, ingress), 0o600))

	process := exec.Command("restate-server", "--no-logo", "--config-file", config, "--base-dir", directory)
	// The environment could override the configuration.
	process.Env = []string{}
	process.Stdout, process.Stderr = os.Stderr, os.Stderr
	// log.Fatal runs no deferred call.
	process.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	check(process.Start())
	return restateServer{process, admin, ingress}
}

// register adds the worker's deployment, and returns once the ingress knows its workflow.
func (s restateServer) register(worker string) {
	retryUntilOK(func() (*http.Response, error) {
		deployment := fmt.Sprintf(`{"uri": "http://%s"}`, worker)
		return http.Post("http://"+s.admin+"/deployments", "application/json", strings.NewReader(deployment))
	})
	retryUntilOK(func() (*http.Response, error) {
		return http.Post("http://"+s.ingress+"/Gate/probe/decide", "application/json", strings.NewReader("{}"))
	})
}

func (s restateServer) stop() {
	check(s.process.Process.Kill())
	// The error only reports that signal.
	_ = s.process.Wait()
}

func retryUntilOK(send func() (*http.Response, error)) {
	for start := time.Now(); ; time.Sleep(restatePollInterval) {
		response, err := send()
		if err == nil {
			body, _ := io.ReadAll(response.Body)
			response.Body.Close()
			if response.StatusCode/100 == 2 {
				return
			}
			err = fmt.Errorf("%s: %s", response.Status, body)
		}
		if time.Since(start) > restateStartTimeout {
			log.Fatal("Restate has not started: ", err)
		}
	}
}

func freeAddress() string {
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	defer listener.Close()
	return listener.Addr().String()
}
