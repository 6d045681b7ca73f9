package history

import (
	"bytes"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

var condaPackages = []string{"minio-server=2025.01.20.14.49.07", "age=1.3.1"}

// What the tests write, and no object of an encrypted history may show. The last is how a password's hash begins.
const (
	secretKey   = "/registry/secrets/plain-key-name"
	secretValue = "plain-value-text"
	secretUser  = "plain-user-name"
)

var secrets = []string{secretKey, secretValue, secretUser, "$2a$10$", "$2b$10$"}

// A minio is a real S3 server on loopback, behind a proxy that delays requests and reads every object that is put.
type minio struct {
	*harness.Node
	proxy     *httptest.Server
	data      string
	latency   atomic.Int64 // of each request, in nanoseconds
	requests  atomic.Int64
	withKMS   atomic.Int64 // puts that the server has encrypted
	mutex     sync.Mutex
	segments  map[string]int  // puts of segments, by the history's name
	disclosed map[string]bool // history and secret
}

// condaProgram installs the packages from conda-forge unless they are there, and returns the path of one's program.
func (j *judge) condaProgram(name string) string {
	prefix := filepath.Join(j.bin, "conda-history")
	path := filepath.Join(prefix, "bin", name)
	if _, err := os.Stat(path); err != nil {
		create := append([]string{"create", "-q", "-y", "-p", prefix, "--override-channels", "-c", "conda-forge"}, condaPackages...)
		out, err := exec.Command("micromamba", create...).CombinedOutput()
		step.Mustf(err, "micromamba installs MinIO and age: %s", out)
	}
	return path
}

func (j *judge) startMinio() *minio {
	dir := step.Get(os.MkdirTemp(harness.TempDir(), "minio-"))
	m := &minio{data: filepath.Join(dir, "data"), segments: map[string]int{}, disclosed: map[string]bool{}}
	step.Must(os.MkdirAll(filepath.Join(m.data, "bucket"), 0o700))
	address := fmt.Sprintf("127.0.0.1:%d", harness.FreePort())
	m.Node = &harness.Node{Name: "minio", Bin: j.condaProgram("minio"), Log: filepath.Join(dir, "minio.log"), Addr: address,
		Args: []string{"server", "--quiet", "--address", address, m.data},
		Env: []string{"HOME=" + dir, "MINIO_ROOT_USER=judge", "MINIO_ROOT_PASSWORD=open-sesame", "MINIO_BROWSER=off", "MINIO_UPDATE=off",
			"MINIO_KMS_SECRET_KEY=etcd:" + strings.Repeat("A", 43) + "="}}
	step.Must(m.Start())
	step.Must(harness.Eventually(patience, func() error {
		response, err := http.Head("http://" + address + "/minio/health/cluster")
		if err == nil && response.StatusCode != http.StatusOK {
			err = fmt.Errorf("MinIO: %s", response.Status)
		}
		return err
	}))
	onward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: address})
	onward.Transport = &http.Transport{MaxIdleConnsPerHost: 256}
	// Killed recorders leave requests half done.
	onward.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) }
	m.proxy = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		m.requests.Add(1)
		time.Sleep(time.Duration(m.latency.Load()))
		if r.Method == http.MethodPut {
			body, _ := io.ReadAll(r.Body)
			r.Body = io.NopCloser(bytes.NewReader(body))
			m.inspect(r.URL.Path, body)
		}
		onward.ServeHTTP(w, r)
		if r.Method == http.MethodPut && w.Header().Get("X-Amz-Server-Side-Encryption") == "aws:kms" {
			m.withKMS.Add(1)
		}
	}))
	return m
}

func (m *minio) stop() {
	m.Kill()
	m.proxy.Close()
	os.RemoveAll(m.data)
}

// inspect takes an object, or a file of the server, with a path like /bucket/HISTORY/….
func (m *minio) inspect(path string, content []byte) {
	name, _, _ := strings.Cut(strings.TrimPrefix(path, "/bucket/"), "/")
	m.mutex.Lock()
	defer m.mutex.Unlock()
	if strings.Contains(path, "/pieces/") {
		m.segments[name]++
	}
	for _, secret := range secrets {
		if bytes.Contains(content, []byte(secret)) || strings.Contains(path, secret) {
			m.disclosed[name+" "+secret] = true
		}
	}
}

func (m *minio) segmentsOf(name string) int {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	return m.segments[name]
}

// secretsIn lists what could be read in any object that a history ever had, or in the server's files.
func (m *minio) secretsIn(name string) (found []string) {
	step.Must(filepath.WalkDir(filepath.Join(m.data, "bucket", name), func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			m.inspect(strings.TrimPrefix(path, m.data), step.Get(os.ReadFile(path)))
		}
		return err
	}))
	m.mutex.Lock()
	defer m.mutex.Unlock()
	for _, secret := range secrets {
		if m.disclosed[name+" "+secret] {
			found = append(found, secret)
		}
	}
	return found
}

// inBucket is a history that is yet to be recorded. With keygen, the flags of age-keygen, it is encrypted.
func (j *judge) inBucket(m *minio, name string, keygen ...string) *Target {
	t := InFolder(j.Rusd)
	t.place = "s3://bucket/" + name
	t.env = append(t.env, "AWS_ENDPOINT_URL="+m.proxy.URL, "AWS_ACCESS_KEY_ID=judge", "AWS_SECRET_ACCESS_KEY=open-sesame",
		"AWS_EC2_METADATA_DISABLED=true")
	if len(keygen) > 0 {
		identity := filepath.Join(t.dir, "identity.txt")
		step.Get(harness.RunTool(j.condaProgram("age-keygen"), append(keygen, identity)...))
		recipient := bytes.TrimSpace(step.Get(harness.RunTool(j.condaProgram("age-keygen"), "-y", identity)))
		t.recordFlags, t.readFlags = []string{"--recipient", string(recipient)}, []string{"--identity", identity}
	}
	return t
}
