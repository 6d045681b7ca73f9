package dashboard

import (
	"strings"
	"testing"
)

func TestQueryProblemsNameUnknownMetricsAndLabels(t *testing.T) {
	served := map[string][]string{"etcd_a": {"job", "To"}}
	for q, want := range map[query]string{
		{`sum by (To) (rate(etcd_a{job=~"$job"}[1m]))`, "{{To}}"}: "",
		{`etcd_a{job="j"} - etcd_b{job="j"}`, ""}:                 "etcd_b is not served",
		{`etcd_a{job="j",From!="x"}`, ""}:                         "etcd_a has no label From",
		{`sum by (To, le) (etcd_a{job="j"})`, ""}:                 "etcd_a has no label le",
		{`etcd_a{job="j"}`, "{{pool}}"}:                           "etcd_a has no label pool",
		{`etcd_a`, ""}:                                            "every metric needs the job and instance filter: etcd_a",
	} {
		if got := strings.Join(q.problems(served), "; "); got != want {
			t.Errorf("%v: %q, want %q", q, got, want)
		}
	}
}
