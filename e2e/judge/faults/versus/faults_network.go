package versus

import (
	"fmt"
	"time"
)

// resetRule has a firewall in front of the member reset every connection of its peers.
func resetRule(m *member) string {
	return fmt.Sprintf("ip daddr %s meta l4proto tcp reject with tcp reset", m.ip())
}

// holdRules filters only the packets between members. Clients and name servers reach every member throughout.
func (c *cluster) holdRules(rules ...string) {
	remove := c.router.filter(rules...)
	c.awaitFaultsEnd()
	remove()
}

func resetLinks(c *cluster, target *member) { c.holdRules(resetRule(target)) }

func dropLinks(c *cluster, target *member) {
	c.holdRules(fmt.Sprintf("ip saddr %s drop", target.ip()), fmt.Sprintf("ip daddr %s drop", target.ip()))
}

// dropInbound silences the connections that peers have made to the member. Those that it has made still work.
func dropInbound(c *cluster, target *member) {
	c.holdRules(
		fmt.Sprintf("ip daddr %s tcp dport %d drop", target.ip(), peerPort),
		fmt.Sprintf("ip saddr %s tcp sport %d drop", target.ip(), peerPort))
}

// dropOutbound silences the connections that the member has made to its peers. Those that they have made still work.
func dropOutbound(c *cluster, target *member) {
	c.holdRules(
		fmt.Sprintf("ip saddr %s tcp dport %d drop", target.ip(), peerPort),
		fmt.Sprintf("ip daddr %s tcp sport %d drop", target.ip(), peerPort))
}

// dropOneLink separates the leader from one follower. Both still reach the others.
func dropOneLink(c *cluster, target *member) {
	leader := c.member(firstLeader)
	if target == leader {
		target = c.member(firstLeader + 1)
	}
	c.holdRules(
		fmt.Sprintf("ip saddr %s ip daddr %s drop", leader.ip(), target.ip()),
		fmt.Sprintf("ip saddr %s ip daddr %s drop", target.ip(), leader.ip()))
}

// slowLinks gives the member a round trip of a fifth of the election timeout to each peer.
func slowLinks(c *cluster, target *member) {
	remove := c.router.delay(target.number, c.electionTimeout/10)
	c.awaitFaultsEnd()
	remove()
}

// failDNS has both name servers respond with SERVFAIL.
func failDNS(c *cluster, target *member) { c.holdDNSModes(target, dnsFails, dnsFails) }

// silentDNS silences the first name server, so that each lookup has to go on to the second.
func silentDNS(c *cluster, target *member) { c.holdDNSModes(target, dnsSilent, dnsWorks) }

// holdDNSModes also resets the member's connections once, since a peer looks a name up only to connect.
func (c *cluster) holdDNSModes(target *member, first, second dnsMode) {
	const resetTime = 500 * time.Millisecond
	c.nameServers.set(first, second)
	remove := c.router.filter(resetRule(target))
	c.sleep(resetTime)
	remove()
	c.awaitFaultsEnd()
	c.nameServers.set(dnsWorks, dnsWorks)
}
