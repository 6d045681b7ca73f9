package testbed

import (
	"fmt"
	"math/rand"
	"net"
	"os"
	"sync/atomic"
	"time"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

// MaxHosts bounds the hosts of a router.
const MaxHosts = 6

// Router is the network namespace of this process. It holds the clients and the name servers, and forwards the packets
// between the hosts. Each host has a subnet of its own in 10.0.0.0/16, and nothing leads anywhere else.
type Router struct {
	// changes numbers the tables and devices of faults, so that they can be removed independently.
	changes atomic.Int32
}

func HostIP(number int) string   { return fmt.Sprintf("10.0.%d.2", number) }
func RouterIP(number int) string { return fmt.Sprintf("10.0.%d.1", number) }

// hostDevice is the router's end of the link to a host.
func hostDevice(number int) string { return fmt.Sprintf("host%d", number) }

func NewRouter() *Router {
	if devices := step.Get(net.Interfaces()); len(devices) > 0 && devices[0].Flags&net.FlagUp != 0 {
		step.Failf("this is not a new network namespace: %s is up", devices[0].Name)
	}
	// A delayed packet comes back through another device than its source's, which rp_filter would reject.
	for setting, value := range map[string]string{"ip_forward": "1", "conf/all/rp_filter": "0", "conf/default/rp_filter": "0"} {
		step.Must(os.WriteFile("/proc/sys/net/ipv4/"+setting, []byte(value), 0))
	}
	step.Must(runIP("link set lo up"))
	return &Router{}
}

// AddHost connects a new host, numbered from 1 to MaxHosts, and mounts its disk.
func (r *Router) AddHost(number int, disk string, diskBytes int64) *Host {
	step.Get(harness.MountTmpfs(disk, diskBytes))
	h, device := newHost(), hostDevice(number)
	h.Disk = disk
	step.Must(runIP(
		fmt.Sprintf("link add %s type veth peer name eth0 netns %d", device, h.threadID),
		fmt.Sprintf("address add %s/24 dev %s", RouterIP(number), device),
		fmt.Sprintf("link set %s up", device)))
	step.Must(h.onThread(func() error {
		return runIP("link set lo up", "link set eth0 up",
			fmt.Sprintf("address add %s/24 dev eth0", HostIP(number)), "route add default via "+RouterIP(number))
	}))
	return h
}

// Filter applies rules of nftables to the packets between hosts.
func (r *Router) Filter(rules ...string) (remove func()) {
	table := fmt.Sprintf("ip fault%d", r.changes.Add(1))
	commands := []string{"add table " + table, "add chain " + table + " links { type filter hook forward priority 0; }"}
	for _, rule := range rules {
		commands = append(commands, "add rule "+table+" links "+rule)
	}
	runNft(commands...)
	return func() { runNft("delete table " + table) }
}

// Link is one direction between two hosts, by their numbers.
type Link struct{ From, To int }

// Match returns the nftables expression for the link's packets.
func (l Link) Match() string {
	return fmt.Sprintf("ip saddr %s ip daddr %s", HostIP(l.From), HostIP(l.To))
}

// Delay holds up each packet on the links by latency, and by up to jitter more. It routes them through this process,
// because many kernels are built without netem.
func (r *Router) Delay(links []Link, latency, jitter time.Duration) (remove func()) {
	// The kernel's own routing tables have numbers below 256.
	table := 256 + r.changes.Add(1)
	device := fmt.Sprintf("delay%d", table)
	tunnel := openTunnel(device)
	go echoDelayed(tunnel, latency, jitter)
	commands := []string{"link set " + device + " up", fmt.Sprintf("route add default dev %s table %d", device, table)}
	for _, link := range links {
		commands = append(commands, fmt.Sprintf("rule add iif %s to %s table %d", hostDevice(link.From), HostIP(link.To), table))
	}
	step.Must(runIP(commands...))
	return func() {
		step.Must(runIP(fmt.Sprintf("route flush table %d", table)))
		time.AfterFunc(latency+jitter, func() { tunnel.Close() })
	}
}

// echoDelayed writes each packet back to the tunnel after a latency, in order, until the tunnel is closed.
func echoDelayed(tunnel *os.File, latency, jitter time.Duration) {
	const mtu, queueLength = 1500, 4096
	type packet struct {
		content []byte
		due     time.Time
	}
	queue := make(chan packet, queueLength)
	defer close(queue)
	go func() {
		for p := range queue {
			time.Sleep(time.Until(p.due))
			tunnel.Write(p.content) // TCP makes up for a packet that is lost here.
		}
	}()
	for {
		buffer := make([]byte, mtu)
		length, err := tunnel.Read(buffer)
		if err != nil {
			return
		}
		queue <- packet{buffer[:length], time.Now().Add(latency + time.Duration(rand.Int63n(int64(jitter)+1)))}
	}
}
