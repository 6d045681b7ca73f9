package faults

// The faults of this file affect only the packets between members. Clients reach every member throughout.

import (
	"fmt"
	"math/rand"
	"slices"
	"time"

	"rusd/e2e/robustness/cluster"
	"rusd/e2e/robustness/testbed"
)

// Endings of nftables rules.
const (
	reset = " meta l4proto tcp reject with tcp reset"
	// dropData lets acknowledgements pass, so that the other direction of each connection goes on.
	dropData = " ip length > 80 drop"
)

func (f *injection) holdRules(rules ...string) {
	defer f.Router.Filter(rules...)()
	f.wait()
}

// links returns the directions between members that meet a condition.
func (f *injection) links(condition func(from, to *cluster.Member) bool) (links []testbed.Link) {
	for _, from := range f.Started() {
		for _, to := range f.Started() {
			if from != to && condition(from, to) {
				links = append(links, testbed.Link{From: from.HostNumber(), To: to.HostNumber()})
			}
		}
	}
	return links
}

func (f *injection) holdLinkRule(ending string, condition func(from, to *cluster.Member) bool) {
	var rules []string
	for _, link := range f.links(condition) {
		rules = append(rules, link.Match()+ending)
	}
	f.holdRules(rules...)
}

func (f *injection) touchesTarget(from, to *cluster.Member) bool {
	return from == f.target || to == f.target
}
func (f *injection) isTarget(m *cluster.Member) bool { return slices.Contains(f.targets, m) }

// resetLinks has a firewall in front of the member reset every connection of its peers.
func resetLinks(f *injection) { f.holdRules("ip daddr " + f.target.IP() + reset) }

// flakyLinks resets a connection at one packet in 32.
func flakyLinks(f *injection) { f.holdLinkRule(" ip id & 31 == 1"+reset, f.touchesTarget) }

func dropLinks(f *injection) { f.holdLinkRule(" drop", f.touchesTarget) }

// dropInbound silences the connections that peers have made to the member. Those that it has made still work.
func dropInbound(f *injection) { f.holdRules(inboundRules(f.target)...) }

func inboundRules(m *cluster.Member) []string { return portRules(m, "==") }

// dropOutbound silences the connections that the member has made to its peers. Those that they have made still work.
func dropOutbound(f *injection) { f.holdRules(portRules(f.target, "!=")...) }

// portRules drops the packets whose port at the member compares so with its peer port.
func portRules(m *cluster.Member, comparison string) []string {
	return []string{
		fmt.Sprintf("ip daddr %s tcp dport %s %d drop", m.IP(), comparison, m.PeerPort),
		fmt.Sprintf("ip saddr %s tcp sport %s %d drop", m.IP(), comparison, m.PeerPort),
	}
}

// dropOneLink separates the member from the leader, or the leader from one follower. Both still reach the others.
func dropOneLink(f *injection) {
	other := f.Leader()
	if other == nil || other == f.target {
		other = f.PeerOf(f.target.Index)
	}
	f.holdLinkRule(" drop", func(from, to *cluster.Member) bool {
		return f.touchesTarget(from, to) && (from == other || to == other)
	})
}

// partition makes the targets deaf, mute or both, or breaks random links in one or both directions. What was held back
// then arrives, or is lost with its connection.
func partition(f *injection) {
	salt := f.random.Int63()
	oneInThree := func(a, b int) bool { return rand.New(rand.NewSource(salt+int64(a*cluster.MaxMembers+b))).Intn(3) == 0 }
	everyone := len(f.targets) == len(f.Started())
	across := func(from, to *cluster.Member) bool { return everyone || f.isTarget(from) != f.isTarget(to) }
	f.holdLinkRule(pick(f.random, dropData, dropData, reset), pick(f.random, across, across,
		func(from, to *cluster.Member) bool { return across(from, to) && f.isTarget(to) },
		func(from, to *cluster.Member) bool { return across(from, to) && f.isTarget(from) },
		func(from, to *cluster.Member) bool { return oneInThree(from.Index, to.Index) },
		func(from, to *cluster.Member) bool {
			return oneInThree(min(from.Index, to.Index), max(from.Index, to.Index))
		}))
	if f.random.Intn(2) == 0 {
		f.resetOnce()
	}
}

// resetOnce resets the connections of the targets that are in use.
func (f *injection) resetOnce() {
	const resetTime = 500 * time.Millisecond
	var rules []string
	for _, m := range f.targets {
		rules = append(rules, "ip daddr "+m.IP()+reset)
	}
	defer f.Router.Filter(rules...)()
	time.Sleep(resetTime)
}

// slowLinks gives the member a round trip of the fault's strength to each peer.
func slowLinks(f *injection) {
	defer f.Router.Delay(f.links(f.touchesTarget), f.strength/2, 0)()
	f.wait()
}

// delayUnevenly delays what the targets send, and half of the links to them, by varying times of up to half the strength.
func delayUnevenly(f *injection) {
	links := f.links(func(from, to *cluster.Member) bool {
		return f.isTarget(from) || f.isTarget(to) && f.random.Intn(2) == 0
	})
	defer f.Router.Delay(links, f.strength/4, f.strength/4)()
	f.wait()
}

// failDNS has both name servers respond with SERVFAIL.
func failDNS(f *injection) { f.holdDNSModes(testbed.DNSFails, testbed.DNSFails) }

// silentDNS silences the first name server, so that each lookup has to go on to the second.
func silentDNS(f *injection) { f.holdDNSModes(testbed.DNSSilent, testbed.DNSWorks) }

// holdDNSModes also resets connections, since a peer looks a name up only to connect.
func (f *injection) holdDNSModes(first, second testbed.DNSMode) {
	f.NameServers.Set(first, second)
	f.resetOnce()
	f.wait()
	f.NameServers.Set(testbed.DNSWorks, testbed.DNSWorks)
}
