package main

import (
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"rusd/e2e/step"
)

// measuringTools print figures for a profiler's user. The benchmarks run the same code.
var measuringTools = []string{"k8s-load"}

func TestEveryCommandRunsInCIOrInTheReleaseCheck(t *testing.T) {
	placed := slices.Clone(measuringTools)
	for _, s := range short {
		placed = append(placed, s.name)
	}
	commandOfTarget := map[string]string{}
	rule := regexp.MustCompile(`(?m)^([\w-]+):.*\n\tscripts/judge.sh ([\w-]+)`)
	for _, match := range rule.FindAllStringSubmatch(string(step.Get(os.ReadFile("../../Makefile"))), -1) {
		commandOfTarget[match[1]] = match[2]
	}
	scripts := string(step.Get(exec.Command("go", "run", "../release", "--list").Output()))
	for _, call := range regexp.MustCompile(`(make|scripts/setup.sh) .*`).FindAllString(scripts, -1) {
		for _, word := range strings.Fields(call) {
			if name, isNamed := strings.CutPrefix(word, "NAME="); !isNamed {
				placed = append(placed, commandOfTarget[word])
			} else if placed = append(placed, name); named(name) == nil {
				t.Errorf("the release check runs %q, which is no command", name)
			}
		}
	}
	for _, command := range commands {
		if !slices.Contains(placed, command.Name) {
			t.Errorf("%s is neither in short.go nor in release/checks.go", command.Name)
		}
	}
}
