// Package faults has everything that a scenario does to a cluster: timed faults, which are injected and taken away again,
// and the actions of an operator. It also reads, writes and validates scenarios.
package faults

import (
	"rusd/e2e/robustness/cluster"
)

// Kinds lists all faults and actions.
var Kinds = []*Kind{
	restartMember, startMember, swapServer, stopMember, crashAll, moveLeader,
	upgradeMember, revertMember, downgradeCluster,
	addMember, promoteMember, removeMember, resetFlags, wipeMember, replaceMember,
	fillDisk, freeDisk, defragment, bulkWrite,
	startOnCopy, copyBack, rollBackDisk, restoreSnapshot,
	freezeClient, compact, failTransaction, grantLeases, newRound,

	timed("slow-fsync", "fsync", 4, graded|DelaysFsyncs, slowFsync),
	timed("hang-fsync", "fsync", 2, DelaysFsyncs, hangFsync),
	timed("hang-fsync-twice", "fsync", 1, once|DelaysFsyncs, hangFsyncTwice),
	timed("fail-fsync", "fsync", 1, mayExit|MayLoseStore|FailsFsyncs, failFsync),
	timed("full-disk", "free space", 2, mayExit|Sidelining, fullDisk),
	timed("restart-on-full-disk", "free space", 1, mayExit|Sidelining, restartOnFullDisk),
	timed("slow-wal", "process", 0, RusdOnly, failpoints(slowWAL...)),
	timed("fail-wal", "process", 0, RusdOnly|mayExit, failpoints(failingWAL...)),
	timed("delete-directory", "files", 1, once|mayExit|DeletesFiles, deleteFiles(".")),
	timed("delete-wal", "files", 1, once|mayExit|DeletesFiles, deleteFiles(walPath)),
	timed("delete-database", "files", 1, once|mayExit|DeletesFiles, deleteFiles(databasePath)),
	timed("flip-database-bit", "files", 1, once|mayExit|CorruptsFiles, flipDatabaseBit),
	timed("flip-wal-bit", "files", 1, once|mayExit|CorruptsFiles|needsPeers, flipWALBit),
	timed("roll-back", "files", 1, once|mayExit|CorruptsFiles|needsPeers|Isolating|Sidelining|scripted, rollBack),
	timed("reset-links", "links", 1, needsPeers|Isolating, resetLinks),
	timed("drop-links", "links", 1, needsPeers|Isolating, dropLinks),
	timed("drop-inbound", "links", 1, needsPeers|Isolating, dropInbound),
	timed("drop-outbound", "links", 1, needsPeers|Isolating, dropOutbound),
	timed("drop-one-link", "links", 1, needsPeers|Isolating, dropOneLink),
	timed("slow-links", "links", 1, needsPeers|graded|DelaysLinks, slowLinks),
	timed("delay", "links", 1, needsPeers|graded|clusterWide|DelaysLinks, delayUnevenly),
	timed("partition", "links", 1, needsPeers|Isolating|clusterWide, partition),
	timed("flaky", "links", 1, needsPeers|Isolating, flakyLinks),
	timed("fail-dns", "name servers", 1, needsPeers|Isolating|clusterWide|FailsLookups, failDNS),
	timed("silent-dns", "name servers", 1, needsPeers|Isolating|clusterWide, silentDNS),
	timed("pause", "process", 1, Isolating, pause),
	timed("absence", "process", 1, 0, absence),
	timed("kill", "process", 1, 0, killWhileStarting),
	timed("transfer", "leadership", 1, needsPeers|clusterWide, transferLeadership),
	timed("replace-ca", "CA file", 1, once|needsPeers|Isolating|clusterWide, replaceCA),
	timed("enable-auth", "authentication", 1, once|EnablesAuth|clusterWide, enableAuth),
	timed("offline-defrag", "files", 1, once|mayExit, offlineDefrag),
}

// Kind defines a fault or an action.
type Kind struct {
	name string
	// group is the family of an action, or the part of a member that a fault changes. No two faults change the same at once.
	group string
	// weight is how often it is drawn.
	weight    int
	traits    Trait
	hasMember bool
	options   []option

	// allowed reports whether etcd's documentation lets an operator take the action in this state.
	allowed func(m *cluster.Model, op Step) bool
	// apply updates the model. It is nil if the action changes nothing that the model tracks.
	apply func(m *cluster.Model, op Step)
	// execute acts on the real cluster, whose model has already been updated. before is the model as it was.
	execute func(c *Env, before *cluster.Model, op Step)

	// inject is set instead for a timed fault. It injects the fault, calls wait, and takes the fault away.
	inject func(*injection)
}

// Trait is a set of properties of a kind, which restrict scenarios or change what is expected of a server.
type Trait int

const (
	// RusdOnly marks what cannot be done to etcd.
	RusdOnly Trait = 1 << iota
	// needsPeers marks a fault that means nothing to a single member, or that it cannot survive.
	needsPeers
	// graded marks a fault that has a strength.
	graded
	// once marks a fault that comes to one named member, and does not repeat.
	once
	// clusterWide marks a fault that is injected once for all of its targets, and changes its group for all members.
	clusterWide
	// scripted marks a fault that directs all of three members, and so takes no second fault.
	scripted
	// mayExit marks a fault that gives its target a reason to exit.
	mayExit
	// Isolating marks a fault that may keep a running member from learning whether the others have a quorum.
	Isolating
	DelaysFsyncs
	DelaysLinks
	FailsFsyncs
	FailsLookups
	// Sidelining marks a fault after which rusd stays up with a stale store, where etcd exits.
	Sidelining
	EnablesAuth
	DeletesFiles
	CorruptsFiles
	// MayLoseStore marks a step after which a member may rightly give up its store: a failed fsync, or a torn copy.
	MayLoseStore

	Damaging = DeletesFiles | CorruptsFiles
)

// timed returns the kind of a timed fault. Consecutive ones in a scenario are a phase, and run concurrently. Each begins
// `after` the start of its phase, and lasts `for` a time; it does so a number of `times`, with a `gap` between them.
func timed(name, resource string, weight int, traits Trait, inject func(*injection)) *Kind {
	options := []option{setting("after", "0s", duration), setting("for", "", duration)}
	if traits&graded != 0 {
		options = append(options, setting("strength", "", duration))
	}
	if traits&once == 0 {
		options = append(options, setting("times", "1", `[1-9]\d{0,3}`), setting("gap", "2s", duration))
	}
	return &Kind{name: name, group: resource, weight: weight, traits: traits, hasMember: true, options: options, inject: inject}
}
