package kubernetes

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

// build builds a program of a version of Kubernetes into a directory, unless it is there.
func build(bin, program, version string) (path string) {
	path = filepath.Join(bin, program+"-"+version)
	module := "k8s.io/kubernetes"
	cmd := exec.Command("go", "list", "-m", "-f", "{{.GoMod}}", module+"@v"+version)
	cmd.Dir, cmd.Env = os.TempDir(), append(os.Environ(), "GOWORK=off")
	goMod, err := cmd.Output()
	step.Mustf(err, "finding %s %s", module, version)
	// Kubernetes takes its parts from folders beside it; to others they are modules, called 0.35.1 for 1.35.1.
	var replace strings.Builder
	text := step.Get(os.ReadFile(strings.TrimSpace(string(goMod))))
	for _, part := range regexp.MustCompile(`(?m)^\s*(\S+) => \./staging/`).FindAllSubmatch(text, -1) {
		fmt.Fprintf(&replace, "replace %s => %s v0.%s\n", part[1], part[1], strings.TrimPrefix(version, "1."))
	}
	harness.BuildProgram(path, module+"/cmd/"+program+"@v"+version, replace.String(),
		"-ldflags", "-s -w -X k8s.io/component-base/version.gitVersion=v"+version)
	return path
}

// apiServer is one that keeps its objects in an etcd.
type apiServer struct {
	*harness.Node
	client http.Client
	certs  *harness.Certs
	// timeout is that of each request by ask.
	timeout time.Duration
}

// compactEvery is what the API server waits between two compactions, of what was written before the last.
const compactEvery = 5 * time.Second

func newAPIServer(bin string, etcd *harness.Node) *apiServer {
	certs := harness.MakeCerts(etcd.Cwd)
	s := &apiServer{Node: &harness.Node{Name: "apiserver", Bin: bin, Cwd: etcd.Cwd, Log: filepath.Join(etcd.Cwd, "apiserver.log"),
		Addr: fmt.Sprintf("127.0.0.1:%d", harness.FreePort()), TLS: certs.Client}, certs: certs, timeout: harness.OpTimeout}
	_, port, _ := strings.Cut(s.Addr, ":")
	s.Args = []string{
		"--etcd-servers", "http://" + etcd.Addr, "--etcd-compaction-interval", compactEvery.String(),
		"--bind-address", "127.0.0.1", "--secure-port", port, "--tls-cert-file", certs.Cert, "--tls-private-key-file", certs.Key,
		"--client-ca-file", certs.CA, "--authorization-mode", "AlwaysAllow",
		"--service-account-issuer", "https://judge", "--service-account-key-file", certs.Key, "--service-account-signing-key-file", certs.Key,
		"--disable-admission-plugins", "ServiceAccount", "--service-cluster-ip-range", "10.0.0.0/24",
		// An address that nobody has (RFC 5737). It would be written for others to find this server.
		"--advertise-address", "192.0.2.1", "--endpoint-reconciler-type", "none",
	}
	s.client.Transport = &http.Transport{TLSClientConfig: certs.Client, MaxIdleConnsPerHost: 100, ForceAttemptHTTP2: true}
	return s
}

// serve starts it and waits until it says that it is ready.
func (s *apiServer) serve(limit time.Duration) {
	step.Must(s.Start())
	step.Mustf(harness.Eventually(limit, func() error {
		if !s.Alive() {
			step.Failf("the API server ended: %s", s.LogTail(5))
		}
		return s.ask("GET", "/readyz", nil, nil)
	}), "the API server is not ready: %s", s.LogTail(5))
}

// refused is an answer of the API server that is none of success.
type refused struct {
	code int
	text string
}

func (r refused) Error() string { return fmt.Sprintf("%d: %.500s", r.code, r.text) }

// is tells whether the API server answered with this code.
func is(err error, code int) bool {
	var r refused
	return errors.As(err, &r) && r.code == code
}

// ask sends a request with a body of JSON, if any, and reads the answer's into a value, if any.
func (s *apiServer) ask(method, path string, body, answer any) error {
	ctx, cancel := harness.Ctx(s.timeout)
	defer cancel()
	response, err := s.open(ctx, method, path, body)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil || answer == nil {
		return err
	}
	return json.Unmarshal(text, answer)
}

// open sends a request and leaves the answer's body to the caller.
func (s *apiServer) open(ctx context.Context, method, path string, body any) (*http.Response, error) {
	text, err := json.Marshal(body)
	if err != nil {
		return nil, err
	}
	request, err := http.NewRequestWithContext(ctx, method, "https://"+s.Addr+path, bytes.NewReader(text))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Content-Type", "application/json")
	if method == "PATCH" {
		request.Header.Set("Content-Type", "application/merge-patch+json")
	}
	response, err := s.client.Do(request)
	if err != nil {
		return nil, err
	}
	if response.StatusCode >= 300 {
		defer response.Body.Close()
		text, _ := io.ReadAll(response.Body)
		return nil, refused{response.StatusCode, string(text)}
	}
	return response, nil
}

// etcdRequests is how many requests of a kind the API server has sent to its etcd.
func (s *apiServer) etcdRequests(operation string) (count int) {
	ctx, cancel := harness.Ctx(harness.OpTimeout)
	defer cancel()
	response := step.Get(s.open(ctx, "GET", "/metrics", nil))
	defer response.Body.Close()
	name := `(?m)^etcd_request_duration_seconds_count\{.*operation="` + operation + `".*\} (\d+)$`
	for _, line := range regexp.MustCompile(name).FindAllSubmatch(step.Get(io.ReadAll(response.Body)), -1) {
		var n int
		fmt.Sscan(string(line[1]), &n)
		count += n
	}
	return count
}
