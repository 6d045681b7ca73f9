package robustness

import (
	"fmt"
	"slices"
	"strings"

	"rusd/e2e/robustness/check"
	"rusd/e2e/robustness/clients"
	"rusd/e2e/robustness/faults"
	"rusd/e2e/robustness/history"
)

// cell returns a figure of rusd, after that of etcd if there is one.
func (r run) cell(f figure) string {
	format := "%.0f"
	if f.metric.IsDuration() {
		format = "%.1f"
	}
	if r.etcd == nil {
		return fmt.Sprintf(format, r.rusd.Counts[f.client][f.metric])
	}
	return fmt.Sprintf(format+" / "+format, r.etcd.Counts[f.client][f.metric], r.rusd.Counts[f.client][f.metric])
}

// whyRepeated returns a line for each void run, and one for each figure in which rusd was clearly worse in some run, with
// its values in all complete runs. A scenario that passes only when repeated can still point to a bug.
func whyRepeated(s faults.Scenario, runs []run) (lines []string) {
	if len(runs) < 2 {
		return nil
	}
	var figures []figure
	var complete []run
	for i, r := range runs {
		if r.isVoid() {
			lines = append(lines, fmt.Sprintf("repeated, run %d is void: %s", i+1, r.whyVoid()))
			continue
		}
		complete = append(complete, r)
		for _, f := range r.worse(s) {
			if !slices.Contains(figures, f) {
				figures = append(figures, f)
			}
		}
	}
	for _, f := range figures {
		lines = append(lines, "repeated, "+f.across(complete))
	}
	return lines
}

// across names a figure, and gives its values in each of these runs.
func (f figure) across(runs []run) string {
	text := fmt.Sprintf("%s, of %s: etcd / rusd", f.metric, f.client)
	for _, r := range runs {
		text += ", " + r.cell(f)
	}
	return text
}

func (r run) isZero(f figure) bool {
	return r.rusd.Counts[f.client][f.metric] == 0 && (r.etcd == nil || r.etcd.Counts[f.client][f.metric] == 0)
}

// table returns the figures that are not zero, in Markdown, with a column for each kind of client.
func (r run) table() (text string) {
	columns := append(slices.DeleteFunc(clients.KindNames(), func(name string) bool { return r.rusd.Counts[name] == nil }), check.AnyClient)
	metrics, title := slices.Concat(check.Volume, check.Availability), "rusd"
	for _, property := range history.Properties {
		metrics = append(metrics, check.Metric(property))
	}
	if r.etcd != nil {
		title = "etcd / rusd"
	}
	text = fmt.Sprintf("| %s | %s |\n|---|%s\n", title, strings.Join(columns, " | "), strings.Repeat("--:|", len(columns)))
	for _, metric := range slices.DeleteFunc(metrics, func(m check.Metric) bool { return r.isZero(figure{check.AnyClient, m}) }) {
		text += "| " + string(metric) + " |"
		for _, client := range columns {
			if f := (figure{client, metric}); !r.isZero(f) {
				text += " " + r.cell(f)
			}
			text += " |"
		}
		text += "\n"
	}
	return text
}

// remarks returns a server's wrong results, and the most frequent error of each kind of client.
func (o outcome) remarks(server string) (text string) {
	for property, detail := range o.Violations {
		text += fmt.Sprintf("%s: %s: %.300s\n", server, property, detail)
	}
	for _, client := range clients.KindNames() {
		mostFrequent, most := "", 0
		for failure, times := range o.Calls[client] {
			if failure != "" && times > most {
				mostFrequent, most = failure, times
			}
		}
		if most > 0 {
			text += fmt.Sprintf("%s, %s: %d times %s\n", server, client, most, mostFrequent)
		}
	}
	return text
}

func (r run) String() string {
	text := r.table() + r.rusd.remarks("rusd")
	if r.etcd != nil {
		text += r.etcd.remarks("etcd")
	}
	if r.isVoid() {
		text += "void: " + r.whyVoid() + "\n"
	}
	return text
}
