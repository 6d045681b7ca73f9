// Command bench measures rusd beside another server, mostly etcd, in alternating rounds: first under the Kubernetes
// workload, then mostly with etcd's own benchmark tool.
package main

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"rusd/e2e/bench/lowerbound"
	"rusd/e2e/harness"
	"rusd/e2e/step"
)

const (
	// usualEtcd is the one that rusd stands in for.
	usualEtcd = "3.5"
	// goalsEtcd is the one that the goals of rows are parts of.
	goalsEtcd = "3.7"
)

type options struct {
	root, binary, against, beside, out, only string
	rounds, keys, kills, nodes, seconds      int
	objects                                  int
	quick, list, goals, full, render, built  bool
	merge, onlyHeadlines, skipHeadlines      bool
	// commit and build label the results.
	commit, build string
	// page is a directory for the page and its data file, instead of docs.
	page string
	// mergePage is a directory that an earlier run with --page has written.
	mergePage string
}

func main() {
	harness.CleanupOnSignal()
	err := step.Try(func() {
		if len(os.Args) == 5 && os.Args[1] == probeVerb {
			sendProbes(os.Args[2], os.Args[3], os.Args[4])
			return
		}
		if len(os.Args) == 3 && os.Args[1] == bareVerb {
			serveBare(os.Args[2])
		}
		if len(os.Args) == 3 && os.Args[1] == lowerbound.Verb {
			lowerbound.Serve(os.Args[2])
			return
		}
		defer harness.Cleanup()
		bench(parse())
	})
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func parse() (o options) {
	flag.StringVar(&o.root, "root", "", "repository root (set by the script)")
	flag.StringVar(&o.binary, "binary", "", "server to measure (default: what scripts/release.sh builds; with --quick a plain build)")
	flag.BoolVar(&o.built, "built", false, "skip the build: make release has run at this commit")
	flag.StringVar(&o.against, "against", usualEtcd, "etcd to measure beside it; 3.7 is built when first asked for, and some rows have goals beside it; "+noCheckpoints+": rusd that writes none")
	flag.StringVar(&o.beside, "beside", "", "another server to measure beside it instead of an etcd, such as an older rusd")
	flag.StringVar(&o.out, "out", "", "file for the table of all figures (default: e2e/out/benchmarks.md)")
	flag.StringVar(&o.page, "page", "", "write the page and its data file to this directory instead of docs, and check no goals; with --render, publish them from there")
	flag.BoolVar(&o.full, "full", false, "the rows of docs/"+resultsFile+", against etcd "+goalsEtcd+"; as root")
	flag.BoolVar(&o.onlyHeadlines, "only-headlines", false, "with --full, only the rows of the ten figures of the README's chart")
	flag.BoolVar(&o.skipHeadlines, "skip-headlines", false, "with --full, all rows but those")
	flag.StringVar(&o.mergePage, "merge-page", "", "replace rows in docs/benchmarks.md by those that --page wrote to this directory, without measuring")
	flag.BoolVar(&o.merge, "merge", false, "replace only the rows of --run or --goals in docs/benchmarks.md, labelled with their commit and build; by default against etcd "+goalsEtcd)
	flag.StringVar(&o.commit, "commit", "", "the commit that the server was built from, for the page (default without --binary: the one checked out)")
	flag.StringVar(&o.build, "build", "", "the command that built the server of --binary, for the page, such as 'make release'")
	flag.BoolVar(&o.render, "render", false, "rewrite docs/benchmarks.md, the chart and the README's figures from docs/"+resultsFile+", without measuring")
	flag.StringVar(&o.only, "run", "", "only rows whose name matches this regular expression; some that take long are measured only so")
	flag.BoolVar(&o.goals, "goals", false, "the rows that have goals, beside etcd "+goalsEtcd+"; as root, half an hour a round")
	flag.BoolVar(&o.list, "list", false, "print the names of all rows and stop")
	flag.IntVar(&o.rounds, "rounds", 3, "alternating rounds")
	flag.IntVar(&o.nodes, "nodes", defaultNodes, "Kubernetes nodes, at least 10; other Kubernetes rows have two fifths or a tenth of them")
	flag.IntVar(&o.seconds, "seconds", 60, "length of a Kubernetes row's measured phase, 0 for none of those rows")
	flag.IntVar(&o.keys, "keys", 1_000_000, "keys in the restart row, 0 for none")
	flag.IntVar(&o.objects, "objects", 0, "objects in the row of EKS's size (default: 10 million, or as many as the disk holds three times)")
	flag.IntVar(&o.kills, "kills", 10, "kills of the leader in a round of the failover row, 0 for none")
	flag.BoolVar(&o.quick, "quick", false, "one round with few requests: shows that the bench works, measures nothing")
	flag.Parse()
	if flag.NArg() > 0 || o.rounds < 1 || o.keys < 0 || o.objects < 0 || o.kills < 0 || o.nodes < 10 || o.seconds < 0 || o.root == "" {
		step.Failf("bad arguments, see scripts/bench.sh --help")
	}
	if o.onlyHeadlines && o.skipHeadlines || (o.onlyHeadlines || o.skipHeadlines) && !o.full {
		step.Failf("--only-headlines and --skip-headlines need --full, and exclude each other")
	}
	if o.goals {
		o.against, o.only = goalsEtcd, cmp.Or(o.only, ".")
	}
	if o.merge {
		o.checkMerge()
	}
	hasAgainst := false
	flag.Visit(func(f *flag.Flag) { hasAgainst = hasAgainst || f.Name == "against" })
	if o.full || o.merge && !hasAgainst {
		o.against = goalsEtcd
	}
	if o.quick {
		o.rounds, o.keys, o.kills = 1, min(o.keys, 10_000), min(o.kills, 1)
		o.seconds = min(o.seconds, 3)
	}
	if o.commit == "" && o.binary == "" {
		// Before the run, which is long enough for another commit to be checked out.
		o.commit = checkedOutCommit(o.root)
	}
	return o
}

// checkMerge rejects a run whose results may not go on the page.
func (o options) checkMerge() {
	switch {
	case o.only == "":
		step.Failf("--merge needs --run or --goals")
	case o.quick || o.render || o.page != "" || o.beside != "" || o.against == noCheckpoints:
		step.Failf("--merge cannot be used with --quick, --render, --page, --beside or --against %s", noCheckpoints)
	case o.binary != "" && (o.commit == "" || o.build == ""):
		step.Failf("--merge with --binary needs --commit and --build, to label the rows")
	}
}

// isPartial reports whether the run leaves rows out, so that it must not replace the page.
func (o options) isPartial() bool { return o.only != "" || o.onlyHeadlines || o.skipHeadlines }

// fullHas reports whether --full measures the named row.
func (o options) fullHas(row string) bool {
	if slices.ContainsFunc(headlines, func(f selection) bool { return f.row == row }) {
		return !o.skipHeadlines
	}
	return isOnPage(row) && !o.onlyHeadlines
}

func bench(o options) {
	if o.mergePage != "" {
		publishInRepository(o.root, loadResults(filepath.Join(o.root, "docs")).merge(loadResults(o.mergePage)))
		return
	}
	if o.render {
		publishInRepository(o.root, loadResults(cmp.Or(o.page, filepath.Join(o.root, "docs"))))
		return
	}
	only := step.Get(regexp.Compile(o.only))
	rows := slices.DeleteFunc(rowsOf(o), func(r row) bool {
		wanted := !r.asked || o.only != "" || o.list
		if o.full {
			wanted = o.fullHas(r.name)
		}
		return !only.MatchString(r.name) || !wanted || r.total+r.preload == 0 || o.goals && r.goals == nil
	})
	if o.list {
		for _, r := range rows {
			fmt.Println(r.name)
		}
		return
	}
	if o.merge && len(rows) == 0 {
		step.Failf("--merge: no row matches %q", o.only)
	}
	rusd, reference := servers(o)
	if o.merge {
		loadResults(filepath.Join(o.root, "docs")).requireReference(reference.name)
	}
	turns := []server{rusd, reference}
	var samples []sample
	var wrong []string
	tools := filepath.Join(o.root, "e2e", "bin")
	for round := 1; round <= o.rounds; round++ {
		for _, r := range rows {
			if o.quick {
				r.total, r.preload = min(r.total, max(r.total/50, 100)), min(r.preload, 10_000) // the tool tells no p99 of fewer
				r.turns = min(r.turns, 1)
				if r.kubernetes != nil {
					r.kubernetes.Pods = min(r.kubernetes.Pods, 1000)
				}
			}
			if r.turns > 0 {
				ofRusd, ofReference := inTurns(r, rusd, reference, tools)
				samples = slices.Concat(samples, ofRusd.report(r, rusd, round), ofReference.report(r, reference, round))
				continue
			}
			for turn := range turns {
				s := turns[(turn+round)%2]
				if r.alone && s.name != rusdName {
					continue
				}
				got, err := measure(r, s, tools)
				step.Mustf(err, "%s, %s", s.name, r.name)
				if s.env != nil && got.Database > 0 {
					step.Failf("the server wrote checkpoints although it was told to fail: it has no failpoints")
				}
				samples = append(samples, got.report(r, s, round)...)
				if got.wrong != "" && s.name == rusdName && !o.quick {
					wrong = append(wrong, got.wrong)
				}
			}
		}
	}
	report(o, reference.name, samples)
	if o.against == goalsEtcd && o.beside == "" && o.page == "" && !o.quick {
		wrong = append(wrong, missed(rows, samples, reference.name)...)
	}
	if len(wrong) > 0 {
		step.Failf("%s", strings.Join(wrong, "\n"))
	}
}

// report prints the lines of a sample, and gives them with what they are of.
func (s sample) report(r row, by server, round int) []sample {
	s.Row = r.name
	lines := append([]sample{s}, s.more...)
	for i := range lines {
		line := &lines[i]
		line.Server, line.Round = by.name, round
		if i > 0 {
			line.Of = r.name
		}
		fmt.Printf("round %d  %-42s %-11s %s\n", round, line.Row, by.name, line)
	}
	return lines
}

// report writes the samples and a table of all figures to e2e/out. An unfiltered run against etcd also replaces the
// page in docs, and one with --merge replaces its own rows there; any other run writes its page to e2e/out/page.
func report(o options, reference string, samples []sample) {
	work := filepath.Join(o.root, "e2e", "out")
	writeJSON(filepath.Join(work, "bench.json"), samples)
	path := cmp.Or(o.out, filepath.Join(work, "benchmarks.md"))
	writeFile(path, table(o, reference, samples))
	fmt.Println("table:", path)
	switch run := describeRun(o, reference, samples); {
	case o.merge:
		publishInRepository(o.root, loadResults(filepath.Join(o.root, "docs")).merge(run))
	case o.page != "" || o.quick || o.isPartial() || o.beside != "" || o.against == noCheckpoints:
		publish(cmp.Or(o.page, filepath.Join(work, "page")), run)
	default:
		publishInRepository(o.root, run)
	}
}
