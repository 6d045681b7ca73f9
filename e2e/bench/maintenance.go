package main

import (
	"os"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

// The row of maintenance that a client waits for, and how the names of its lines end.
const (
	requestedRow     = "requested maintenance: defragment 400 MiB"
	requestedCompact = "– physical compaction of 300,000 revisions"
	duringDefrag     = "during the defragmentation"
	duringSnapshot   = "during a snapshot"
)

var requestedMaintenance = row{name: requestedRow, preload: 300_000, own: maintain, asked: true, goals: []goal{
	{"", p50, 1, ofEtcd}, {requestedCompact, p50, 1, ofEtcd},
	{duringDefrag, longest, 100, absolute}, {duringSnapshot, longest, 100, absolute},
}}

// maintain writes all keys again, and then compacts, defragments and takes a snapshot, each beside 100 puts a second.
func maintain(c *cluster, r row) (s sample) {
	const pace = 100
	c.load(r.preload, keyName, r.size)
	harness.WaitForIdleDisk(c.nodes)
	var compacted sample
	compaction := c.puts(pace, "during the compaction", func() { compacted = c.compact() })
	compacted.Row = requestedCompact
	defragmentation := c.puts(pace, duringDefrag, func() { s = c.defragment() })
	snapshot := c.puts(pace, duringSnapshot, func() { step.Get(c.nodes[0].SaveSnapshot(os.DevNull)) })
	s.more = []sample{compacted, compaction, defragmentation, snapshot}
	return s
}
