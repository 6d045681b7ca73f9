package versus

import (
	"fmt"
	"net"
	"os"
	"sync/atomic"
	"time"

	"rusd/e2e/step"
)

// router is the network namespace of this process. It holds the clients and the name servers, and forwards the packets
// between the hosts. Each host has a subnet of its own in 10.0.0.0/16, and nothing leads anywhere else.
type router struct {
	// changes numbers the tables and devices of faults, so that they can be removed independently.
	changes atomic.Int32
}

func hostIP(number int) string   { return fmt.Sprintf("10.0.%d.2", number) }
func routerIP(number int) string { return fmt.Sprintf("10.0.%d.1", number) }

// hostDevice is the router's end of the link to a host.
func hostDevice(number int) string { return fmt.Sprintf("host%d", number) }

func newRouter() *router {
	if devices := step.Get(net.Interfaces()); len(devices) > 0 && devices[0].Flags&net.FlagUp != 0 {
		step.Failf("this is not a new network namespace: %s is up", devices[0].Name)
	}
	// A delayed packet comes back through another device than its source's, which rp_filter would reject.
	for setting, value := range map[string]string{"ip_forward": "1", "conf/all/rp_filter": "0", "conf/default/rp_filter": "0"} {
		step.Must(os.WriteFile("/proc/sys/net/ipv4/"+setting, []byte(value), 0))
	}
	step.Must(runIP("link set lo up"))
	return &router{}
}

func (r *router) connect(number int, h *host) {
	device := hostDevice(number)
	step.Must(runIP(
		fmt.Sprintf("link add %s type veth peer name eth0 netns %d", device, h.threadID),
		fmt.Sprintf("address add %s/24 dev %s", routerIP(number), device),
		fmt.Sprintf("link set %s up", device)))
	step.Must(h.onThread(func() error {
		return runIP("link set lo up", "link set eth0 up",
			fmt.Sprintf("address add %s/24 dev eth0", hostIP(number)), "route add default via "+routerIP(number))
	}))
}

// filter applies rules of nftables to the packets between hosts.
func (r *router) filter(rules ...string) (remove func()) {
	table := fmt.Sprintf("ip fault%d", r.changes.Add(1))
	commands := []string{"add table " + table, "add chain " + table + " links { type filter hook forward priority 0; }"}
	for _, rule := range rules {
		commands = append(commands, "add rule "+table+" links "+rule)
	}
	runNft(commands...)
	return func() { runNft("delete table " + table) }
}

// delay holds up each packet between a host and the other hosts. It routes them through this process, because many
// kernels are built without netem.
func (r *router) delay(number int, latency time.Duration) (remove func()) {
	table := r.changes.Add(1)
	device := fmt.Sprintf("delay%d", table)
	tunnel := openTunnel(device)
	go echoDelayed(tunnel, latency)
	commands := []string{"link set " + device + " up", fmt.Sprintf("route add default dev %s table %d", device, table)}
	// Packets for the router itself are not affected, since the kernel's rule for local addresses comes first.
	for other := 1; other <= clusterSizes[len(clusterSizes)-1]; other++ {
		commands = append(commands,
			fmt.Sprintf("rule add iif %s to %s table %d", hostDevice(number), hostIP(other), table),
			fmt.Sprintf("rule add iif %s to %s table %d", hostDevice(other), hostIP(number), table))
	}
	step.Must(runIP(commands...))
	return func() {
		step.Must(runIP(fmt.Sprintf("route flush table %d", table)))
		time.Sleep(latency)
		tunnel.Close()
	}
}

// echoDelayed writes each packet back to the tunnel after a latency, in order, until the tunnel is closed.
func echoDelayed(tunnel *os.File, latency time.Duration) {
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
		queue <- packet{buffer[:length], time.Now().Add(latency)}
	}
}
