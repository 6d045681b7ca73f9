package robustness

import (
	_ "embed"
	"fmt"
	"hash/crc32"
	"html/template"
	"io"
	"time"

	"rusd/e2e/robustness/history"
)

//go:embed timeline.html
var timelineTemplate string

// timeline is the spans of one cluster, by their lane.
type timeline struct {
	Title string
	Lanes map[string][]history.Span
}

// writeTimeline writes one HTML page with the faults, leaders and failed calls of all runs of a scenario.
func writeTimeline(to io.Writer, replay string, failures []string, runs []run) error {
	const pixelsPerSecond, tickInterval = 30, 5 * time.Second
	var timelines []timeline
	var ticks []time.Duration
	add := func(title string, o *outcome) {
		lanes := map[string][]history.Span{}
		for _, span := range o.Spans {
			lanes[span.Lane] = append(lanes[span.Lane], span)
			for next := time.Duration(len(ticks)) * tickInterval; next <= span.Until; next += tickInterval {
				ticks = append(ticks, next)
			}
		}
		timelines = append(timelines, timeline{title, lanes})
	}
	for i, r := range runs {
		if add(fmt.Sprintf("Run %d: rusd", i+1), &r.rusd); r.etcd != nil {
			add(fmt.Sprintf("Run %d: etcd", i+1), r.etcd)
		}
	}
	return template.Must(template.New("").Funcs(template.FuncMap{
		"pixels": func(from, until time.Duration) int { return int((until - from).Seconds() * pixelsPerSecond) },
		"hue":    func(label string) uint32 { return crc32.ChecksumIEEE([]byte(label)) % 360 },
	}).Parse(timelineTemplate)).Execute(to, map[string]any{"Replay": replay, "Failures": failures, "Timelines": timelines, "Ticks": ticks})
}
