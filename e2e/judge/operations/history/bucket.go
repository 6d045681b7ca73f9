package history

import (
	"bytes"
	"crypto/tls"
	"fmt"
	"io"
	"log"
	"math/rand"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing/iotest"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

const versity = "v1.8.0"

// What befalls a request; each of them one in mishapOdds.
const (
	refused = iota
	slow
	halfWritten
	unanswered
	halfAnswered
	mishaps
	mishapOdds = 60
)

// A front stands before the S3 server, and spoils some requests.
type front struct {
	server   string
	client   http.Transport
	careless atomic.Bool // it lets every object be overwritten
	befell   [mishaps]atomic.Int64
}

func (f *front) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	mishap := rand.Intn(mishapOdds)
	if mishap < mishaps && (mishap != halfWritten || len(body) > 0) {
		f.befell[mishap].Add(1)
	}
	if err != nil || mishap == refused {
		http.Error(w, "slow down", http.StatusServiceUnavailable)
		return
	}
	if mishap == slow {
		pause := time.Duration(rand.Intn(500)) * time.Millisecond
		if f.befell[slow].Load() == 10 {
			// Longer than the client waits.
			pause = 20 * time.Second
		}
		time.Sleep(pause)
	}
	onward := r.Clone(r.Context())
	onward.URL.Scheme, onward.URL.Host = "http", f.server
	if len(body) > 0 {
		onward.Body = io.NopCloser(bytes.NewReader(body))
		if mishap == halfWritten {
			onward.Body = io.NopCloser(io.MultiReader(bytes.NewReader(body[:len(body)/2]), iotest.ErrReader(io.ErrClosedPipe)))
		}
	}
	answer, err := f.client.RoundTrip(onward)
	if err == nil {
		defer answer.Body.Close()
		body, err = io.ReadAll(answer.Body)
	}
	if err != nil || mishap == unanswered {
		panic(http.ErrAbortHandler)
	}
	if f.careless.Load() && answer.StatusCode == http.StatusPreconditionFailed {
		w.Header().Set("ETag", `"0"`)
		return
	}
	for name, values := range answer.Header {
		w.Header()[name] = values
	}
	w.WriteHeader(answer.StatusCode)
	if mishap == halfAnswered {
		w.Write(body[:len(body)/2])
		w.(http.Flusher).Flush()
		panic(http.ErrAbortHandler)
	}
	w.Write(body)
}

// bucket is the drill with a real S3 server behind a bad network, over TLS.
func (j *judge) bucket(etcd string) {
	t := InFolder(j.Rusd)
	step.Must(os.MkdirAll(filepath.Join(t.place, "bucket"), 0o700))
	s3 := &harness.Node{Name: "s3", Bin: filepath.Join(j.bin, "versitygw-"+versity), Log: filepath.Join(t.dir, "s3.log"),
		Addr: fmt.Sprintf("127.0.0.1:%d", harness.FreePort())}
	harness.BuildProgram(s3.Bin, "github.com/versity/versitygw/cmd/versitygw@"+versity, "")
	s3.Args = []string{"--access", "judge", "--secret", "sesame", "--port", s3.Addr, "--quiet", "posix", t.place}
	step.Must(s3.Start())
	defer s3.Kill()
	step.Must(harness.Eventually(patience, func() error { _, err := http.Head("http://" + s3.Addr); return err }))

	f, certs := &front{server: s3.Addr}, harness.MakeCerts(t.dir)
	server := httptest.NewUnstartedServer(f)
	server.TLS = &tls.Config{Certificates: []tls.Certificate{step.Get(tls.LoadX509KeyPair(certs.Cert, certs.Key))}}
	// Killed recorders leave handshakes half done.
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	t.place = "s3://bucket/some/where"
	t.env = append(t.env, "AWS_ENDPOINT_URL_S3="+server.URL, "AWS_CA_BUNDLE="+certs.CA, "AWS_ACCESS_KEY_ID=judge", "AWS_SECRET_ACCESS_KEY=sesame")
	j.drill(t, etcd, etcd)
	fmt.Printf("     requests: %d refused, %d slow, %d half written, %d unanswered, %d half answered\n", f.befell[refused].Load(),
		f.befell[slow].Load(), f.befell[halfWritten].Load(), f.befell[unanswered].Load(), f.befell[halfAnswered].Load())

	f.careless.Store(true)
	recorder := t.Record([]*harness.Node{s3})
	defer recorder.Kill()
	if code, _ := recorder.WaitExit(patience); code != 1 || !strings.Contains(recorder.LogText(), "If-None-Match") {
		step.Failf("a server that overwrites is not refused: %s", recorder.LogTail(3))
	}
}
