package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

// short are the judges that tell something within half a minute, and the flags that make them so.
var short = []struct{ name, flags string }{
	{"diff", "--ops 1000"},
	{"locks", "--steps 60"},
	{"watch", "--rounds 3 --scenes=false"},
	{"authtable", "--mode simple --only LeaseRevoke"},
	{"gateway", "--only certificates"},
	{"v2", "--only users"},
	{"http1", "--connections 500"},
	{"ports", ""},
	{"du", "--only 3.5"},
	{"top", "--only users"},
	{"pprof", "--profiles 2"},
	{"dashboard", ""},
	{"badinput", "--only bytes"},
	{"kill", "--rounds 10"},
	{"door", "--swaps 3"},
}

// shortLimit is how long each may take on a busy machine.
const shortLimit = 3 * time.Minute

func runShort(f *harness.Flags) {
	only := f.Only("judges")
	f.Parse()
	self := step.Get(os.Executable())
	began, ran, failed := time.Now(), 0, 0
	for i, s := range short {
		if !only.Matches(s.name) {
			continue
		}
		ran++
		args := append([]string{s.name}, f.ProgramsOf(*named(s.name))...)
		judge := &harness.Node{Name: s.name, Bin: self, Args: append(args, strings.Fields(s.flags)...),
			Log: filepath.Join(harness.TempDir(), fmt.Sprintf("%d-%s.log", i, s.name))}
		start := time.Now()
		step.Must(judge.Start())
		code, exited := judge.WaitExit(shortLimit)
		judge.Term()
		mark, tail := "ok  ", fmt.Sprintf("%.160s", judge.LogTail(1))
		if !exited || code != 0 {
			mark, tail = "FAIL", judge.LogTail(20)
			failed++
		}
		fmt.Printf("%s %-45s %5.1f s  %s\n", mark, s.name+" "+s.flags, time.Since(start).Seconds(), tail)
	}
	fmt.Printf("%d judges, %d failed, %v\n", ran, failed, time.Since(began).Round(time.Second))
	if failed > 0 || ran == 0 {
		step.Failf("%d of %d judges failed", failed, ran)
	}
}
