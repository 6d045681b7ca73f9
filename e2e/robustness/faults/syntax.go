package faults

import (
	"cmp"
	"strings"

	"rusd/e2e/step"
)

// Syntax is what a preset adds to the text of a scenario.
type Syntax struct {
	// Defaults and Overrides are options of the cluster. Those that a text gives or a seed draws come between them.
	Defaults, Overrides string
	// Aliases are the preset's own names for kinds.
	Aliases map[string]string
}

// kindNamed fails if there is no such kind.
func (x Syntax) kindNamed(name string) *Kind {
	var names []string
	for _, kind := range Kinds {
		if kind.name == cmp.Or(x.Aliases[name], name) {
			return kind
		}
		names = append(names, kind.name)
	}
	step.Failf("there is no fault or action %q; there are %s", name, strings.Join(names, ", "))
	return nil
}

// KindsNamed reads names that are separated by commas. It fails at an unknown one.
func (x Syntax) KindsNamed(names string) (kinds []*Kind) {
	for _, name := range strings.Fields(strings.ReplaceAll(names, ",", " ")) {
		kinds = append(kinds, x.kindNamed(name))
	}
	return kinds
}

// begin returns a builder whose cluster has these options.
func (x Syntax) begin(options string) *builder {
	b, first := &builder{}, Step{kind: createCluster, defaults: Step{kind: createCluster}.with("%s", x.Defaults).options}
	step.During("the cluster", func() {
		step.Must(b.add(first.with("%s %s", strings.TrimPrefix(options, createCluster.name), x.Overrides)))
	})
	return b
}

func (x Syntax) parseStep(text string) Step {
	words := strings.Fields(text)
	op := Step{kind: x.kindNamed(words[0])}
	if op.kind.hasMember && !op.IsTimed() && (len(words) == 1 || strings.Contains(words[1], "=")) {
		step.Failf("it needs a member")
	}
	return op.with("%s", strings.Join(words[1:], " "))
}

// Parse reads steps that are separated by semicolons. The cluster's name, or its whole step, may be left out.
func (x Syntax) Parse(text string) (parsed Scenario, _ error) {
	var settings, steps []string
	for _, part := range strings.Split(text, ";") {
		if words := strings.Fields(part); len(words) == 0 {
			continue
		} else if words[0] == createCluster.name || strings.Contains(words[0], "=") {
			settings = append(settings, words...)
		} else {
			steps = append(steps, strings.Join(words, " "))
		}
	}
	err := step.Try(func() {
		b := x.begin(strings.Join(settings, " "))
		for _, part := range steps {
			step.During(part, func() { step.Must(b.add(x.parseStep(part))) })
		}
		parsed = b.steps
	})
	return parsed, err
}
