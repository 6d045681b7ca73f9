package main

import (
	"fmt"
	"slices"
	"strings"
)

// A goal is what a figure of rusd's has to reach, or for all but the rate to stay below.
type goal struct {
	line   string // how the name of a further line of the row ends, or nothing for its own
	column string // as the table's head has it
	bound  float64
	of     string // what the bound is a multiple of: rusd's figure in another line of the row or in another row, or one of the following
}

const (
	ofEtcd   = "etcd" // the same line of the other server
	absolute = "one"
)

// lineOf is the first sample of a line of a row.
func lineOf(samples []sample, r row, line string) sample {
	return samples[slices.IndexFunc(samples, func(s sample) bool { return s.is(r.name, line) })]
}

// missed tells which goals rusd does not reach.
func missed(rows []row, samples []sample, reference string) (all []string) {
	for _, r := range rows {
		for _, g := range r.goals {
			line := lineOf(samples, r, g.line)
			c := columnNamed(g.column)
			got, unit := c.figure(samples, line, rusdName), ""
			switch g.of {
			case absolute:
			case ofEtcd:
				got, unit = got/c.figure(samples, line, reference), " of "+reference+"'s"
			default:
				i := slices.IndexFunc(samples, func(s sample) bool { return s.is(r.name, g.of) || s.is(g.of, "") })
				if i < 0 {
					all = append(all, fmt.Sprintf("%s: its goal depends on %q, which was not measured", r.name, g.of))
					continue
				}
				got, unit = got/c.figure(samples, samples[i], rusdName), fmt.Sprintf(" of that of %q", g.of)
			}
			reached := got <= g.bound
			if g.column == requestsPerSecond {
				reached = got >= g.bound
			}
			if !reached {
				name := strings.TrimSpace(r.name + " " + g.line)
				all = append(all, fmt.Sprintf("%s: %s is %.3g%s, the goal is %.3g", name, g.column, got, unit, g.bound))
			}
		}
	}
	return all
}
