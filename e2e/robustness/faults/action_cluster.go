package faults

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"rusd/e2e/robustness/clients"
	"rusd/e2e/robustness/cluster"
)

// createCluster is the first step of every scenario. Its options describe the members and their clients.
var createCluster = &Kind{
	name: "cluster",
	options: slices.Concat([]option{
		{"servers", []string{
			"rusd", "rusd", "etcd", "rusd,rusd", "rusd,rusd,rusd", "rusd,rusd,rusd", "rusd,rusd,rusd", "rusd,rusd,etcd", "rusd,etcd,etcd",
		}, `(rusd|etcd)(,(rusd|etcd)){0,4}`},
		{name: "version", values: []string{"3.5", "3.6", "3.7"}},
		// members adds rusd to the servers until there are so many.
		setting("members", "1", `[135]`),
		setting("election-timeout", "1s", duration),
		setting("auth", "false", boolean),
		setting("tls", "none", `none|peers|all`),
		setting("self-join", "false", boolean),
		setting("prefix-quota", "false", boolean),
		setting("close-when-gone", "false", boolean),
		setting("strict-reconfig", "false", boolean),
		// The default holds two WAL segments of 64 MB, the database, and the space that rusd keeps free.
		setting("disk-mib", "256", number),
	}, flagOptions, []option{
		setting("clients", clients.Direct, listOf(clients.KindNames())),
		setting("load", "keys", listOf(clients.WorkloadNames())),
		// These are the fields of clients.Config.
		setting("callers", "-1", number),
		setting("pause", "200ms", duration),
		setting("watchers", "-1", number),
		setting("object-callers", "1", number),
		setting("seed", "0", `-?\d{1,18}`),
	}),
	allowed: func(_ *cluster.Model, op Step) bool {
		return op.duration("election-timeout") >= shortestElectionTimeout && (op.duration("pause") > 0 || op.number("callers") >= 0)
	},
	apply: func(m *cluster.Model, op Step) {
		m.Settings = cluster.Settings{
			ElectionTimeout: op.duration("election-timeout"), Auth: op.option("auth") == "true",
			PeerTLS: op.option("tls") != "none", ClientTLS: op.option("tls") == "all", SelfJoin: op.option("self-join") == "true",
			PrefixQuota: op.option("prefix-quota") == "true", CloseWhenGone: op.option("close-when-gone") == "true",
			StrictReconfig: op.option("strict-reconfig") == "true", DiskBytes: int64(op.number("disk-mib")) << 20,
		}
		servers := strings.Split(op.option("servers"), ",")
		for len(servers) < op.number("members") {
			servers = append(servers, cluster.Rusd)
		}
		for i, server := range servers {
			m.Members[i] = cluster.MemberModel{
				MemberFlags: flagsOf(op), Role: cluster.Voter, Server: server, Version: cluster.ParseVersion(op.option("version")), Running: true,
			}
		}
	},
	execute: func(c *Env, _ *cluster.Model, _ Step) {
		c.Create()
		c.BeginRound(0)
	},
}

const shortestElectionTimeout = 500 * time.Millisecond

// listOf returns the pattern of some of the names, separated by commas.
func listOf(names []string) string {
	return fmt.Sprintf("(%[1]s)(,(%[1]s))*", strings.Join(names, "|"))
}

// Load returns the clients of a scenario.
func (s Scenario) Load() clients.Config {
	return clients.Config{
		Kinds: strings.Split(s[0].option("clients"), ","), Workloads: strings.Split(s[0].option("load"), ","),
		Callers: s[0].number("callers"), Pause: s[0].duration("pause"), Watchers: s[0].number("watchers"),
		ObjectCallers: s[0].number("object-callers"), Seed: int64(s[0].number("seed")), Passwords: s.Model().Auth,
	}
}
