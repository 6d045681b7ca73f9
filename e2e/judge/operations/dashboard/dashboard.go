// Package dashboard checks the Grafana dashboard against the metrics of a running member.
package dashboard

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

var Command = harness.Command{
	Name:     "dashboard",
	Help:     "each query of the Grafana dashboard names metrics and labels that a running member serves",
	Programs: []harness.Program{harness.Rusd},
	Run:      run,
}

var (
	sampleLine = regexp.MustCompile(`(?m)^(\w+)(\{.*\})? \S+$`)
	// selector is a metric in a query. Each has at least the dashboard's filter in braces.
	selector = regexp.MustCompile(`(\w+)(\{[^{}]*\})`)
	// metricName finds a metric that lacks the filter, too.
	metricName = regexp.MustCompile(`\b(?:etcd|rusd|process|go|os|grpc_server)_\w+`)
	labelName  = regexp.MustCompile(`[{,](\w+)(?:=|!=|!~)`)
	grouping   = regexp.MustCompile(`by \(([^)]*)\)|\{\{(\w+)\}\}`)
)

// scrapeLabels are added by Prometheus.
var scrapeLabels = []string{"job", "instance"}

type query struct{ Expr, LegendFormat string }

func run(f *harness.Flags) {
	// scripts/judge.sh builds this program into e2e/bin.
	root := filepath.Join(filepath.Dir(step.Get(os.Executable())), "../..")
	file := f.String("dashboard", filepath.Join(root, "docs/grafana-dashboard.json"), "the dashboard to check")
	f.Parse()
	var dashboard struct {
		Panels []struct {
			Title   string
			Targets []query
		}
	}
	step.Must(json.Unmarshal(step.Get(os.ReadFile(*file)), &dashboard))
	// Several metrics exist only with peers, with TLS, or after a refusal for a prefix quota.
	rules := filepath.Join(harness.TempDir(), "quotas.yaml")
	step.Must(os.WriteFile(rules, []byte("rules: [{prefix: key, keys: 1, bytes: 1Mi}]"), 0o600))
	member := harness.Started(harness.Opts{Bins: harness.Copies(3, f.Rusd), TLS: "self", Extra: []string{"--prefix-quota-file", rules}})[0]
	step.Get(member.Put("key", nil))
	if _, err := member.Put("key2", nil); err == nil {
		step.Failf("the prefix quota refused nothing")
	}
	queries := 0
	// Round trips to peers are first measured some seconds after the start.
	step.Must(harness.Eventually(time.Minute, func() error {
		served := scrape(member)
		var problems []string
		queries = 0
		for _, panel := range dashboard.Panels {
			for _, q := range panel.Targets {
				queries++
				for _, problem := range q.problems(served) {
					problems = append(problems, panel.Title+": "+problem)
				}
			}
		}
		if len(problems) > 0 || queries == 0 {
			return fmt.Errorf("of %d queries:\n%s", queries, strings.Join(problems, "\n"))
		}
		return nil
	}))
	fmt.Printf("%d queries name only what a member serves\n", queries)
}

// scrape returns the names of each metric's labels.
func scrape(member *harness.Node) map[string][]string {
	client := http.Client{Transport: &http.Transport{TLSClientConfig: member.TLS.Clone(), DisableKeepAlives: true}, Timeout: harness.OpTimeout}
	response := step.Get(client.Get("https://" + member.Addr + "/metrics"))
	defer response.Body.Close()
	served := map[string][]string{}
	for _, sample := range sampleLine.FindAllStringSubmatch(string(step.Get(io.ReadAll(response.Body))), -1) {
		served[sample[1]] = append(labelsIn(sample[2]), scrapeLabels...)
	}
	return served
}

func labelsIn(braces string) (names []string) {
	for _, match := range labelName.FindAllStringSubmatch(braces, -1) {
		names = append(names, match[1])
	}
	return names
}

func (q query) problems(served map[string][]string) (problems []string) {
	selectors := selector.FindAllStringSubmatch(q.Expr, -1)
	if len(selectors) == 0 || len(selectors) != len(metricName.FindAllString(q.Expr, -1)) {
		return []string{"every metric needs the job and instance filter: " + q.Expr}
	}
	var groups []string
	for _, match := range grouping.FindAllStringSubmatch(q.Expr+q.LegendFormat, -1) {
		groups = append(groups, strings.Split(match[1]+match[2], ", ")...)
	}
	for _, match := range selectors {
		labels, isServed := served[match[1]]
		if !isServed {
			problems = append(problems, match[1]+" is not served")
			continue
		}
		for _, label := range append(labelsIn(match[2]), groups...) {
			if !slices.Contains(labels, label) {
				problems = append(problems, match[1]+" has no label "+label)
			}
		}
	}
	return problems
}
