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
	addMember, promoteMember, removeMember, resetFlags, wipeMember,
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

// parseExcluded parses a list of kinds, separated by commas. restart, start and free cannot be excluded: in every
// state one of them is allowed, so that generate makes progress.
func parseExcluded(list string) (excluded []*operationKind, err error) {
	for _, name := range strings.FieldsFunc(list, func(r rune) bool { return r == ',' }) {
		kind := kindNamed(name)
		if kind == nil || kind == createCluster || kind == restartMember || kind == startMember || kind == freeDisk {
			return nil, fmt.Errorf("%q is not an operation that can be left out", name)
		}
		excluded = append(excluded, kind)
	}
	return excluded, nil
}

// A sequence consists of phases, each of which draws from one or two families of operations. Several related operations
// in a row, such as two new learners and a promotion, reach states that an even mix of all operations rarely does.
const (
	maxPhaseLength = 5
	// secondFamilyPercent of the phases have two families.
	secondFamilyPercent = 35
	// drawsPerPhase bounds the kinds that a phase tries, since a state may allow none of them.
	drawsPerPhase = 8
	// drawsPerKind bounds the search for a member and options with which a kind of operation is allowed.
	drawsPerKind = 20
)

// families are drawn with equal probability. Three are listed twice: membership changes build on each other,
// restarts expose what other operations left on disk, and only clusters of three or more allow a wipe.
var families = []string{"restart", "restart", "outage", "version", "membership", "membership", "disk", "copy", "restore", "client", "wipe", "wipe"}

// generate returns the sequence of a seed: the creation of a cluster, followed by the given number of operations.
// Kinds in excluded are left out.
func generate(seed int64, length int, excluded []*operationKind) sequence {
	random := rand.New(rand.NewSource(seed))
	var m model
	var operations sequence
	appendAllowed := func(kind *operationKind) {
		for range drawsPerKind {
			if op := draw(kind, random); m.allows(op) {
				m.apply(op)
				operations = append(operations, op)
				return
			}
		}
	}
	appendAllowed(createCluster)
	for len(operations) <= length {
		weighted, end := phaseKinds(random, excluded), min(len(operations)+1+random.Intn(maxPhaseLength), 1+length)
		for draws := 0; draws < drawsPerPhase && len(operations) < end; draws++ {
			appendAllowed(weighted[random.Intn(len(weighted))])
		}
	}
	return operations
}

// phaseKinds picks the families of a phase and returns their kinds, each repeated as often as its weight says.
func phaseKinds(random *rand.Rand, excluded []*operationKind) (weighted []*operationKind) {
	enabled := []string{"", families[random.Intn(len(families))]}
	if random.Intn(100) < secondFamilyPercent {
		enabled = append(enabled, families[random.Intn(len(families))])
	}
	for _, kind := range kinds {
		if slices.Contains(enabled, kind.family) && !slices.Contains(excluded, kind) {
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
