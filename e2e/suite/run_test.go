package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"rusd/e2e/step"
)

func TestOnlyHarmless(t *testing.T) {
	const leaks = "\nPASS" + leakReport
	cleanup := "1 instances of:\nos.(*processHandle).release(0x1)\n\t/go/os/exec.go:113 +0x3d\nruntime.runCleanups()\n\t/go/runtime/mcleanup.go:745 +0xd9\n"
	finalizers := "1 instances of:\nruntime.runFinalizers()\n\t/go/runtime/mfinal.go:272 +0x3f7\n"
	const ofProcess = "created by go.etcd.io/etcd/pkg/v3/expect.NewExpectWithEnv in goroutine 9\n\t/expect.go:93 +0x3a5\n"
	starting := "1 instances of:\ngo.etcd.io/etcd/pkg/v3/expect.(*ExpectProcess).read(...)\n\t/expect.go:121\n" + ofProcess
	ending := "1 instances of:\nos.(*Process).Wait(...)\n\t/go/os/exec.go:346\n" +
		"go.etcd.io/etcd/pkg/v3/expect.(*ExpectProcess).waitProcess(...)\n\t/expect.go:327 +0x47\n" + ofProcess
	other := "1 instances of:\nmain.leak()\n\t/x.go:1 +0x3d\n"
	for text, want := range map[string]bool{
		"--- PASS: TestX (1.00s)" + leaks + cleanup:                              true,
		"--- PASS: TestX (1.00s)" + leaks + finalizers:                           true,
		"--- PASS: TestX (1.00s)" + leaks + ending:                               true,
		"--- PASS: TestX (1.00s)" + leaks + starting:                             true,
		"--- PASS: TestX (1.00s)" + leaks + other:                                false,
		"--- PASS: TestX (1.00s)" + leaks + cleanup + other:                      false,
		"--- PASS: TestX (1.00s)\nPASS\netcd (7): started" + leakReport + ending: true,
		"--- FAIL: TestX (1.00s)\nFAIL" + leakReport + ending:                    false,
		"--- FAIL: TestX (1.00s)\nFAIL\n" + cleanup:                              false,
	} {
		if onlyHarmless(text) != want {
			t.Errorf("%q: not %v", text, want)
		}
	}
}

func TestWhyFailed(t *testing.T) {
	const logged = "    logger.go:130: 2026-12-20T21:53:22.563Z\tINFO\tclosed test cluster.\n--- FAIL: TestX (60.66s)\nFAIL\n"
	for text, want := range map[string]string{
		"    a_test.go:133: Waiting\n    a_test.go:140: Test case timeout after 60 seconds\n" + logged: "a_test.go:140: Test case timeout after 60 seconds",
		"    a_test.go:82: \n        \tError Trace:\t/x/a_test.go:82\n        \tError:      \tReceived unexpected error:\n" +
			"        \t            \tno answer\n        \tTest:       \tTestX\n" + logged: "a_test.go:82: Received unexpected error: no answer",
		"    b_test.go:294: expected \"3.6.0\", got \"\"\n    c_test.go:274: closing test cluster...\n" +
			"    c_test.go:278: closed test cluster...\n": `b_test.go:294: expected "3.6.0", got ""`,
		logged: "exit status 1",
	} {
		if got := whyFailed(text, errors.New("exit status 1")); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}

func TestOnlyATestThatTheLeakCheckSkippedIsStartedAgain(t *testing.T) {
	const (
		leak    = "echo '    leak.go:113: Found leaked goroutined BEFORE test appears to have leaked :'; "
		skipped = "echo '--- SKIP: TestX (0.46s)'"
	)
	subtests := func(results ...string) string {
		return "echo '--- PASS: TestX (1s)'; printf '    --- %s (0s)\\n' '" + strings.Join(results, "' '") + "'"
	}
	for name, c := range map[string]struct {
		script        string
		times, starts int
		want          outcome
	}{
		"a leak once":       {leak + skipped, 1, 2, pass},
		"a leak every time": {leak + skipped, 99, maxStarts, skip},
		"another skip":      {skipped, 1, 1, skip},
		"a failure":         {leak + "exit 1", 1, 1, fail},
		"skipped subtests":  {subtests("SKIP: TestX/a", "PASS: TestX/b", "SKIP: TestX/b/c"), 1, 1, skip},
		"a passed subtest":  {subtests("SKIP: TestX/a", "PASS: TestX/b", "SKIP: TestX/bc"), 1, 1, pass},
	} {
		dir := t.TempDir()
		o := options{e2e: dir, suite: edition{minor: first, packages: []string{"e2e"}}, deadline: time.Minute}
		s := &suite{tree: dir, binaries: map[string]string{"e2e": filepath.Join(dir, "e2e.test")}}
		step.Must(os.MkdirAll(s.cwd("e2e"), 0o755))
		step.Must(os.MkdirAll(filepath.Join(o.out(), "logs"), 0o755))
		script := fmt.Sprintf("#!/bin/sh\necho >>starts\nif [ $(wc -l <starts) -le %d ]; then %s; else echo '--- PASS: TestX (1s)'; fi\n", c.times, c.script)
		step.Must(os.WriteFile(s.binaries["e2e"], []byte(script), 0o755))
		got := runTest(context.Background(), o, s, "TestX", 0, "")
		if starts := len(step.Get(os.ReadFile(filepath.Join(s.cwd("e2e"), "starts")))); got.Result != c.want || starts != c.starts {
			t.Errorf("%s: %s after %d starts, want %s after %d", name, got.Result, starts, c.want, c.starts)
		}
	}
}
