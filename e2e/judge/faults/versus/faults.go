package versus

import (
	"fmt"
	"strings"
)

// faultKind is one way to harm a cluster.
type faultKind struct {
	name  string
	group faultGroup
	// resource is the part of a member that the fault changes. Two faults cannot change the same one at once.
	resource string
	traits   trait
	// play injects the fault, calls awaitFaultsEnd, and takes the fault away.
	play func(c *cluster, target *member)
}

// faultGroup is a column of the summary.
type faultGroup string

const (
	diskFaults     faultGroup = "Disk"
	fileFaults     faultGroup = "Files"
	networkFaults  faultGroup = "Network"
	processFaults  faultGroup = "Process"
	operatorFaults faultGroup = "Operator"
)

// trait is a set of properties of a fault, which restrict schedules or change what is expected of a server.
type trait int

const (
	// needsPeers marks a fault that means nothing to a single member, or that it cannot survive.
	needsPeers trait = 1 << iota
	enablesAuth
	// clusterWide marks a fault that changes its resource for all members.
	clusterWide
	// isolating marks a fault that may keep a running member from learning whether the others have a quorum.
	isolating
	// scripted marks a fault that directs all of three members, and so takes no second fault.
	scripted
	deletesFiles
	corruptsFiles

	damaging = deletesFiles | corruptsFiles
)

var faultKinds = []*faultKind{
	{"slow-fsync", diskFaults, "fsync", 0, slowFsync},
	{"hang-fsync", diskFaults, "fsync", 0, hangFsync},
	{"hang-fsync-twice", diskFaults, "fsync", 0, hangFsyncTwice},
	{"fail-fsync", diskFaults, "fsync", 0, failFsync},
	{"full-disk", diskFaults, "free space", 0, fullDisk},
	{"restart-on-full-disk", diskFaults, "free space", 0, restartOnFullDisk},
	{"delete-directory", fileFaults, "files", deletesFiles, deleteFiles(".")},
	{"delete-wal", fileFaults, "files", deletesFiles, deleteFiles(walPath)},
	{"delete-database", fileFaults, "files", deletesFiles, deleteFiles(databasePath)},
	{"flip-database-bit", fileFaults, "files", corruptsFiles, flipDatabaseBit},
	{"flip-wal-bit", fileFaults, "files", corruptsFiles | needsPeers, flipWALBit},
	{"roll-back", fileFaults, "files", corruptsFiles | needsPeers | isolating | scripted, rollBack},
	{"reset-links", networkFaults, "links", needsPeers | isolating, resetLinks},
	{"drop-links", networkFaults, "links", needsPeers | isolating, dropLinks},
	{"drop-inbound", networkFaults, "links", needsPeers | isolating, dropInbound},
	{"drop-outbound", networkFaults, "links", needsPeers | isolating, dropOutbound},
	{"drop-one-link", networkFaults, "links", needsPeers | isolating, dropOneLink},
	{"slow-links", networkFaults, "links", needsPeers, slowLinks},
	{"fail-dns", networkFaults, "name servers", needsPeers | isolating | clusterWide, failDNS},
	{"silent-dns", networkFaults, "name servers", needsPeers | isolating | clusterWide, silentDNS},
	{"pause", processFaults, "process", isolating, pause},
	{"absence", processFaults, "process", 0, absence},
	{"replace-ca", operatorFaults, "CA file", needsPeers | isolating | clusterWide, replaceCA},
	{"enable-auth", operatorFaults, "authentication", enablesAuth | clusterWide, enableAuth},
	{"offline-defrag", operatorFaults, "files", 0, offlineDefrag},
}

func kindNamed(name string) (*faultKind, error) {
	var names []string
	for _, kind := range faultKinds {
		if kind.name == name {
			return kind, nil
		}
		names = append(names, kind.name)
	}
	return nil, fmt.Errorf("there is no fault %q; the faults are %s", name, strings.Join(names, ", "))
}

// parseKinds reads names that are separated by commas. No name means all kinds.
func parseKinds(names string) (kinds []*faultKind, err error) {
	if names == "" {
		return faultKinds, nil
	}
	for _, name := range strings.Split(names, ",") {
		kind, err := kindNamed(strings.TrimSpace(name))
		if err != nil {
			return nil, err
		}
		kinds = append(kinds, kind)
	}
	return kinds, nil
}
