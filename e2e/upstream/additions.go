package main

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"rusd/e2e/step"
)

var (
	flagPattern  = regexp.MustCompile(`(?m)^\s+(--[\w-]+)`)
	errorPattern = regexp.MustCompile(`codes\.\w+, "[^"]*"`)
	comment      = regexp.MustCompile(`//.*`)
	// protoPattern finds the head of a message, an enum or a service; a method; and a field or a value.
	protoPattern = regexp.MustCompile(`\b(?:message|enum|service)\s+(\w+)\s*\{|\brpc\s+(\w+)\s*\(|(\w+)\s*=\s*(\d+)\s*[;\[]`)
)

// surface has the names in a release that clients and operators can see, by their kind.
type surface map[string][]string

func readSurface(program, release string) surface {
	var module struct{ Dir string }
	step.Must(json.Unmarshal([]byte(goOutput("mod", "download", "-json", "go.etcd.io/etcd/api/v3@v"+release)), &module))
	found := surface{}
	for _, match := range flagPattern.FindAllSubmatch(step.Get(exec.Command(program, "--help").CombinedOutput()), -1) {
		found["flags"] = append(found["flags"], string(match[1]))
	}
	for _, path := range step.Get(filepath.Glob(filepath.Join(module.Dir, "*", "*.proto"))) {
		found.addProto(string(step.Get(os.ReadFile(path))))
	}
	found["error texts"] = errorPattern.FindAllString(string(step.Get(os.ReadFile(filepath.Join(module.Dir, "v3rpc", "rpctypes", "error.go")))), -1)
	return found
}

// addProto adds the methods and fields of a .proto file. A field is named after the latest message or enum before it.
func (s surface) addProto(text string) {
	owner := ""
	for _, match := range protoPattern.FindAllStringSubmatch(comment.ReplaceAllString(text, ""), -1) {
		switch {
		case match[1] != "":
			owner = match[1]
		case match[2] != "":
			s["RPCs"] = append(s["RPCs"], owner+"."+match[2])
		default:
			s["fields"] = append(s["fields"], fmt.Sprintf("%s.%s = %s", owner, match[3], match[4]))
		}
	}
}

// reportAdditions prints what a release has beyond the newest one that rusd knows.
func reportAdditions(knownProgram, known, program, release string) {
	before, after := readSurface(knownProgram, known), readSurface(program, release)
	for _, kind := range []string{"flags", "RPCs", "fields", "error texts"} {
		if len(after[kind]) == 0 {
			step.Failf("found no %s, so their format has changed", kind)
		}
		added := slices.DeleteFunc(after[kind], func(name string) bool { return slices.Contains(before[kind], name) })
		fmt.Printf("  %d new %s since %s\n", len(added), kind, known)
		if len(added) > 0 {
			fmt.Printf("    %s\n", strings.Join(added, "\n    "))
		}
	}
}
