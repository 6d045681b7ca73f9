package randomops

import (
	"fmt"
	"math/rand"
	"slices"
	"strings"
)

// kinds lists the operations that may follow createCluster.
var kinds = []*operationKind{
	restartMember, startMember, swapServer, stopMember, crashAll, moveLeader,
	upgradeMember, revertMember, downgradeCluster,
	addMember, promoteMember, removeMember,
	fillDisk, freeDisk, defragment, bulkWrite,
	startOnCopy, copyBack, rollBack, restoreSnapshot,
	freezeClient, compact, failTransaction, grantLeases,
}

func kindNamed(name string) *operationKind {
	for _, kind := range append([]*operationKind{createCluster}, kinds...) {
		if kind.name == name {
			return kind
		}
	}
	return nil
}

// parseExcluded parses a list of kinds, separated by commas. Kinds without a family cannot be excluded, since generate
// needs them to make progress in every state.
func parseExcluded(list string) (excluded []*operationKind, err error) {
	for _, name := range strings.FieldsFunc(list, func(r rune) bool { return r == ',' }) {
		kind := kindNamed(name)
		if kind == nil || kind.family == "" {
			return nil, fmt.Errorf("%q is not an operation that can be left out", name)
		}
		excluded = append(excluded, kind)
	}
	return excluded, nil
}

const (
	// familyPercent is the chance that a seed enables a family of operations. A seed that leaves some families out
	// repeats the others more often, and so reaches states that an even mix of all operations rarely does.
	familyPercent = 45
	minFamilies   = 2
	// drawsPerKind bounds the search for a member and options with which a kind of operation is allowed.
	drawsPerKind = 20
)

// generate returns the sequence of a seed: the creation of a cluster, followed by the given number of operations.
// Kinds in excluded are left out.
func generate(seed int64, length int, excluded []*operationKind) sequence {
	random := rand.New(rand.NewSource(seed))
	weighted := slices.DeleteFunc(enabledKinds(random), func(kind *operationKind) bool { return slices.Contains(excluded, kind) })
	var m model
	var operations sequence
	for len(operations) <= length {
		kind := createCluster
		if len(operations) > 0 {
			kind = weighted[random.Intn(len(weighted))]
		}
		for range drawsPerKind {
			if op := draw(kind, random); m.allows(op) {
				m.apply(op)
				operations = append(operations, op)
				break
			}
		}
	}
	return operations
}

// enabledKinds picks the families of a seed and returns their kinds, each repeated as often as its weight says.
func enabledKinds(random *rand.Rand) (weighted []*operationKind) {
	var families, enabled []string
	for _, kind := range kinds {
		if kind.family != "" && !slices.Contains(families, kind.family) {
			families = append(families, kind.family)
		}
	}
	for len(enabled) < minFamilies {
		enabled = slices.DeleteFunc(slices.Clone(families), func(string) bool { return random.Intn(100) >= familyPercent })
	}
	for _, kind := range kinds {
		if kind.family == "" || slices.Contains(enabled, kind.family) {
			for range kind.weight {
				weighted = append(weighted, kind)
			}
		}
	}
	return weighted
}

// draw returns an operation of the kind with a random member and random options.
func draw(kind *operationKind, random *rand.Rand) operation {
	op := operation{kind: kind}
	if kind.hasMember {
		op.member = random.Intn(maxMembers)
	}
	for _, option := range kind.options {
		op = op.with(option.name, option.values[random.Intn(len(option.values))])
	}
	return op
}
