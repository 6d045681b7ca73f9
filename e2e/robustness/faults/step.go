package faults

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"rusd/e2e/robustness/cluster"
	"rusd/e2e/step"
)

// Step is one fault or action of a scenario. Its text is "restart m2 stop=kill" or "slow-fsync leader for=9s".
type Step struct {
	kind *Kind
	// member is the index of its target, unless it has a role.
	member int
	role   string
	// options are those that its text gives, and defaults those of the preset.
	options, defaults map[string]string
}

// roles name the targets of a timed fault anew each time that it begins. A minority has the leader half of the time.
var roles = []string{"leader", "follower", "minority", "all"}

// option is a parameter of a step.
type option struct {
	name string
	// values are drawn with equal probability. The first is the default.
	values []string
	// pattern matches the other values that a text may give.
	pattern string
}

// Patterns of values. They are short enough not to overflow.
const (
	number   = `\d{1,9}`
	duration = `(\d{1,5}(\.\d+)?(ns|µs|us|ms|s|m|h)){1,3}`
	boolean  = `true|false`
)

// setting returns an option that is never drawn.
func setting(name, byDefault, pattern string) option {
	return option{name, []string{byDefault}, pattern}
}

func (k *Kind) optionNamed(name string) option {
	i := slices.IndexFunc(k.options, func(o option) bool { return o.name == name })
	if i < 0 {
		step.Failf("unknown option %q", name)
	}
	return k.options[i]
}

func (s Step) option(name string) string {
	return cmp.Or(s.options[name], s.defaults[name], s.kind.optionNamed(name).values[0])
}

func (s Step) number(name string) int { return step.Get(strconv.Atoi(s.option(name))) }

func (s Step) duration(name string) time.Duration {
	return step.Get(time.ParseDuration(cmp.Or(s.option(name), "0s")))
}

func (s Step) has(traits Trait) bool { return s.kind.traits&traits != 0 }

// IsTimed reports whether the step is a timed fault.
func (s Step) IsTimed() bool { return s.kind.inject != nil }

// with returns a copy with the target and the options that a text gives. It fails if they are invalid.
func (s Step) with(format string, args ...any) Step {
	options := map[string]string{}
	maps.Copy(options, s.options)
	s.options = options
	for _, word := range strings.Fields(fmt.Sprintf(format, args...)) {
		name, value, isOption := strings.Cut(word, "=")
		if !isOption {
			s.member, s.role = s.parseTarget(word)
			continue
		}
		o := s.kind.optionNamed(name)
		if valid := cmp.Or(o.pattern, strings.Join(slices.Compact(slices.Clone(o.values)), "|")); !slices.Contains(o.values, value) &&
			(o.pattern == "" || !matches(valid, value)) {
			step.Failf("%s must match %s", name, valid)
		}
		if delete(options, name); value != s.option(name) {
			options[name] = value
		}
	}
	return s
}

// compiled has the *regexp.Regexp of each pattern that has been used. Drawing a scenario tries thousands of values.
var compiled sync.Map

func matches(pattern, value string) bool {
	expression, known := compiled.Load(pattern)
	if !known {
		expression, _ = compiled.LoadOrStore(pattern, regexp.MustCompile("^("+pattern+")$"))
	}
	return expression.(*regexp.Regexp).MatchString(value)
}

func (s Step) parseTarget(word string) (member int, role string) {
	for i := range cluster.MaxMembers {
		if word == cluster.MemberName(i) && s.kind.hasMember {
			return i, ""
		}
	}
	if !slices.Contains(roles, word) || !s.IsTimed() || s.has(once) {
		step.Failf("%q is neither an option nor a target of %s", word, s.kind.name)
	}
	return 0, word
}

func (s Step) String() string {
	words := []string{s.kind.name}
	if s.kind.hasMember {
		words = append(words, cmp.Or(s.role, cluster.MemberName(s.member)))
	}
	for _, o := range s.kind.options {
		if value, given := s.options[o.name]; given {
			words = append(words, o.name+"="+value)
		}
	}
	return strings.Join(words, " ")
}

// timing is when a timed fault is in effect, from the start of its phase.
type timing struct {
	after, length, gap time.Duration
	times              int
}

// usualPhase is the time until a fault ends that has no length of its own. It leaves room for several elections.
func usualPhase(electionTimeout time.Duration) time.Duration {
	return 10*time.Second + 3*electionTimeout
}

func (s Step) timing(electionTimeout time.Duration) timing {
	t := timing{after: s.duration("after"), times: 1}
	if t.length = cmp.Or(s.duration("for"), usualPhase(electionTimeout)-t.after); !s.has(once) {
		t.times, t.gap = s.number("times"), s.duration("gap")
	}
	return t
}

func (t timing) end() time.Duration { return t.after + time.Duration(t.times)*(t.length+t.gap) - t.gap }
