package randomops

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// operation is one thing that an operator does. Its text form is "restart m2 stop=kill snapshot-count=20".
type operation struct {
	kind *operationKind
	// member is an index into model.members. It is unused if the kind applies to the whole cluster.
	member int
	// options holds the options whose value is not the default.
	options map[string]string
}

// operationKind defines an operation: when it is allowed, what it does to the model and how it is carried out.
type operationKind struct {
	name string
	// family groups the kinds that a phase of a sequence draws from. Kinds without one are part of every phase.
	family    string
	weight    int
	hasMember bool
	options   []option
	// allowed reports whether etcd's documentation lets an operator do this, in this state.
	allowed func(m *model, op operation) bool
	// apply updates the model. It is nil if the operation changes nothing that the model tracks.
	apply func(m *model, op operation)
	// execute acts on the real cluster, whose model has already been updated. before is the model as it was.
	execute func(c *cluster, before *model, op operation)
}

// option is a parameter of an operation with the values that it may have. The first value is the default.
type option struct {
	name   string
	values []string
}

func (op operation) option(name string) string {
	if value, given := op.options[name]; given {
		return value
	}
	return op.kind.optionNamed(name).values[0]
}

// number returns the value of an option whose values are all integers.
func (op operation) number(name string) int {
	number, err := strconv.Atoi(op.option(name))
	if err != nil {
		panic(err)
	}
	return number
}

// with returns a copy of the operation with one option changed.
func (op operation) with(name, value string) operation {
	options := map[string]string{}
	for _, option := range op.kind.options {
		chosen := op.option(option.name)
		if option.name == name {
			chosen = value
		}
		if chosen != option.values[0] {
			options[option.name] = chosen
		}
	}
	op.options = options
	return op
}

func (k *operationKind) optionNamed(name string) *option {
	if i := slices.IndexFunc(k.options, func(o option) bool { return o.name == name }); i >= 0 {
		return &k.options[i]
	}
	return nil
}

func memberName(index int) string { return fmt.Sprintf("m%d", index+1) }

func (op operation) String() string {
	words := []string{op.kind.name}
	if op.kind.hasMember {
		words = append(words, memberName(op.member))
	}
	for _, option := range op.kind.options {
		if value, given := op.options[option.name]; given {
			words = append(words, option.name+"="+value)
		}
	}
	return strings.Join(words, " ")
}

// sequence is a list of operations, of which the first creates the cluster.
type sequence []operation

func (s sequence) String() string {
	texts := make([]string, len(s))
	for i, op := range s {
		texts[i] = op.String()
	}
	return strings.Join(texts, "; ")
}

// allowedPart returns the sequence without the operations that are not allowed when their turn comes.
func (s sequence) allowedPart() sequence {
	var m model
	var allowed sequence
	for _, op := range s {
		if m.allows(op) {
			m.apply(op)
			allowed = append(allowed, op)
		}
	}
	return allowed
}

// parseSequence is the inverse of sequence.String. It rejects a sequence with an operation that is not allowed.
func parseSequence(text string) (sequence, error) {
	var m model
	var parsed sequence
	for _, part := range strings.Split(text, ";") {
		op, err := parseOperation(strings.Fields(part))
		if err != nil {
			return nil, fmt.Errorf("%q: %w", strings.TrimSpace(part), err)
		}
		if !m.allows(op) {
			return nil, fmt.Errorf("%q is not allowed after %q", op, parsed)
		}
		m.apply(op)
		parsed = append(parsed, op)
	}
	return parsed, nil
}

func parseOperation(words []string) (op operation, err error) {
	if len(words) == 0 {
		return op, fmt.Errorf("the operation is empty")
	}
	if op.kind = kindNamed(words[0]); op.kind == nil {
		return op, fmt.Errorf("unknown operation")
	}
	words = words[1:]
	if op.kind.hasMember {
		for len(words) == 0 || memberName(op.member) != words[0] {
			if op.member++; op.member == maxMembers {
				return op, fmt.Errorf("a member from m1 to m%d is needed", maxMembers)
			}
		}
		words = words[1:]
	}
	for _, word := range words {
		name, value, _ := strings.Cut(word, "=")
		option := op.kind.optionNamed(name)
		if option == nil {
			return op, fmt.Errorf("unknown option %q", name)
		}
		if !slices.Contains(option.values, value) {
			return op, fmt.Errorf("%s is one of %s", name, strings.Join(option.values, ", "))
		}
		op = op.with(name, value)
	}
	return op, nil
}
