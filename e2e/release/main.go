// Command release runs everything that a release needs on the packaged build of one server. It can be stopped and resumed,
// and writes one result file, from which the tables of the README and the testing page are made.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"rusd/e2e/step"
)

func main() {
	if err := step.Try(run); err != nil {
		fmt.Fprintln(os.Stderr, "release-check:", err)
		os.Exit(1)
	}
}

func run() {
	root := flag.String("root", ".", "the repository")
	only := flag.String("only", "", "run only the checks whose names match this regular expression, and the build if they need it")
	part := flag.String("part", "1/1", "N/M: run only the build and the Nth of M parts of the checks, to share them among machines")
	list := flag.Bool("list", false, "print the checks with their commands, and stop")
	publishes := flag.Bool("publish", false, "once all checks have passed, write the result into README.md and docs")
	partial := flag.Bool("publish-partial", false, "like --publish, also if checks have failed or not run; the tables say which")
	continues := flag.Bool("continue", false, "go on from the result in "+publishedRecord+", also on another machine")
	lastRelease := flag.String("last-release", os.Getenv("ETCD_LAST_RELEASE"), "an etcd 3.4.45 binary, without which the mixed-version tests of the 3.5 suite skip")
	flag.Parse()
	if flag.NArg() > 0 {
		step.Failf("unexpected argument %q", flag.Arg(0))
	}
	wanted := step.Get(regexp.Compile(*only))
	if !slices.ContainsFunc(checks, func(c check) bool { return wanted.MatchString(c.name) }) {
		step.Failf("no check matches %q; see --list", *only)
	}
	selected := matching(partOf(checks, *part), wanted)
	if *list {
		for _, c := range selected {
			fmt.Printf("%s\n    %s\n", c.name, strings.ReplaceAll(c.script, "\n", "\n    "))
		}
		return
	}
	if os.Geteuid() != 0 {
		step.Failf("root is needed, for network namespaces, loop devices and control groups")
	}

	if *lastRelease != "" {
		step.Must(os.Setenv(lastReleaseVariable, step.Get(filepath.Abs(*lastRelease))))
	}
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer cancel()
	var r *runner
	if repository := step.Get(filepath.Abs(*root)); *continues {
		r = continuingRunner(repository, checks)
	} else {
		r = newRunner(repository, checks)
	}
	r.runAll(ctx, selected)
	fmt.Printf("%d of %d checks have passed: %s\n", len(checks)-len(r.record.pending(checks)), len(checks), r.recordPath())
	if *partial {
		r.publish(checks)
	}
	if pending := r.record.pending(selected); len(pending) > 0 {
		step.Failf("run it again to go on with: %s", strings.Join(pending, ", "))
	}
	if *publishes && !*partial {
		r.publishComplete(checks)
	}
}
