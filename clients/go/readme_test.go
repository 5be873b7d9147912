//go:build conformance

package approvals_test

import (
	"encoding/json"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	pb "example.com/approvals/approvalsv1"
)

var codeBlock = regexp.MustCompile("(?s)```(\\w+)\n(.*?)```")

// snippet builds one of the README's programs in a new module. It follows the README's first two
// blocks in their order, and changes only the server's address, the token's path and the port.
func snippet(t *testing.T, index int, port string) string {
	t.Helper()
	blocks := codeBlock.FindAllStringSubmatch(string(must(os.ReadFile("README.md"))), -1)
	var programs []string
	for _, block := range blocks {
		if strings.HasPrefix(block[2], "package main") {
			programs = append(programs, block[2])
		}
	}
	program := strings.NewReplacer(
		"https://approvals.example.com:50051", run.Authority, "/run/secrets/token", run.Tokens.Backend, "3000", port,
	).Replace(programs[index])

	home := t.TempDir()
	equal(t, os.Symlink(must(filepath.Abs("../..")), filepath.Join(home, "approval-authority")), nil)
	shell(t, home, "mkdir backend; go -C backend mod init backend")
	module := filepath.Join(home, "backend")
	for _, block := range blocks[:2] {
		if block[1] == "sh" {
			shell(t, module, block[2])
		} else {
			equal(t, os.WriteFile(filepath.Join(module, "main.go"), []byte(program), 0o600), nil)
		}
	}
	shell(t, module, "go build")
	return filepath.Join(module, "backend")
}

func shell(t *testing.T, directory, script string) {
	t.Helper()
	command := exec.Command("sh", "-ec", script)
	command.Dir = directory
	if output, err := command.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", script, err, output)
	}
}

func TestReadmeShowsTheTestedGinHandler(t *testing.T) {
	_, handler, found := strings.Cut(string(must(os.ReadFile("README.md"))), "```go\nfunc deleteHandler")
	handler, _, _ = strings.Cut(handler, "```")
	if !found || !strings.Contains(string(must(os.ReadFile("../../examples/gin/client_test.go"))), handler) {
		t.Error("deleteHandler differs from the README")
	}
}

func TestReadmeExampleRuns(t *testing.T) {
	approver, binary := newApprover(t), snippet(t, 0, "")
	output := func() string {
		output, err := exec.Command(binary).CombinedOutput()
		if err != nil {
			t.Fatalf("%s", output)
		}
		return strings.TrimSpace(string(output))
	}
	asked := output()
	id, found := strings.CutSuffix(asked, " is waiting for approval")
	if !found || output() != asked {
		t.Fatal(asked)
	}
	approver.decide(id, pb.Decision_DECISION_APPROVE)
	if done := output(); done != "deleted w1" || approver.result(id) != pb.OperationResult_OPERATION_RESULT_SUCCEEDED {
		t.Fatal(done)
	}
	another, _, _ := strings.Cut(output(), " ")
	approver.decide(another, pb.Decision_DECISION_DENY)
	if denied := output(); another == id || denied != "denied: as discussed" {
		t.Fatal(denied)
	}
}

func TestOtherReadmeSnippetsRun(t *testing.T) {
	address := net.JoinHostPort("127.0.0.1", run.Port)
	server := exec.Command(snippet(t, 1, run.Port))
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
	defer server.Process.Kill()
	request, _ := http.NewRequest(http.MethodDelete, "http://"+address+"/workspaces/go-7", nil)
	request.Header.Set("X-User", "sam")
	var answer *http.Response
	for answer == nil {
		answer, _ = http.DefaultClient.Do(request)
	}
	if answer.StatusCode != http.StatusAccepted {
		t.Error(answer.Status)
	}

	follower := exec.Command(snippet(t, 2, ""))
	output, err := follower.StdoutPipe()
	if err == nil {
		err = follower.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	defer follower.Process.Kill()
	if _, err := output.Read(make([]byte, 1)); err != nil {
		t.Error(err)
	}
}

func TestReadmeApprovesASecretInATenant(t *testing.T) {
	command := exec.Command(snippet(t, 3, ""))
	command.Env = []string{"ADMIN_TOKEN=" + tokenIn(run.Tokens.Admin), "USER_TOKEN=" + tokenIn(run.Tokens.Approver), "DIGEST_KEY=" + strings.Repeat("k", 32)}
	output, _ := command.CombinedOutput()
	body, state, _ := strings.Cut(string(output), "\n")
	var shown map[string]any
	if err := json.Unmarshal([]byte(body), &shown); err != nil {
		t.Fatalf("%s", output)
	}
	if shown["title"] != "Write a secret in w1 (Payments)" || shown["workspaceId"] != "w1" || state != "APPROVAL_STATE_APPROVED\n" {
		t.Errorf("%s", output)
	}
}
