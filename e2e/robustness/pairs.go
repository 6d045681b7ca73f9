package robustness

import (
	"fmt"

	"rusd/e2e/robustness/clients"
)

// lastingPairs returns the scenarios of versus --pairs: a link fault, and then a disk fault for 30 s while that lasts.
// Seeds seldom draw such a pair. m1 leads when they begin.
func lastingPairs() (scenarios []string) {
	const link, disk = "for=36s", "after=4s for=30s"
	others := []string{"one-endpoint", "json", "balancer", clients.LeastConnections + " close-when-gone=true", "proxy"}
	add := func(members int, faults string) {
		other := others[len(scenarios)%len(others)]
		scenarios = append(scenarios, fmt.Sprintf("members=%d clients=clientv3,%s; %s", members, other, faults))
	}
	for _, members := range []int{3, 5} {
		// m2 loses its link to the leader, or all its links.
		for _, linkFault := range []string{"drop-one-link m2", "drop-links m2"} {
			for _, diskFault := range []string{"hang-fsync", "slow-fsync strength=2.5s", "full-disk"} {
				for _, target := range []string{"m1", "m3"} {
					add(members, fmt.Sprintf("%s %s; %s %s %s", linkFault, link, diskFault, target, disk))
				}
			}
		}
	}
	// The leader's quorum needs the hung follower, while m2, m3 and m5 are a healthy one.
	add(5, fmt.Sprintf("drop-one-link m2 %[1]s; drop-one-link m3 %[1]s; hang-fsync m4 %s", link, disk))
	return scenarios
}
