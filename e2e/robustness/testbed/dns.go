package testbed

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"sync/atomic"

	"golang.org/x/net/dns/dnsmessage"

	"rusd/e2e/step"
)

// DNSMode is the behaviour of a name server.
type DNSMode int32

const (
	DNSWorks DNSMode = iota
	DNSFails
	DNSSilent
)

// NameServers are the two servers, on the router, by which members find their peers.
type NameServers struct {
	// addresses has the fully qualified name of each host.
	addresses map[string]netip.Addr
	modes     [2]atomic.Int32
}

func HostName(number int) string { return fmt.Sprintf("m%d.cluster.test", number) }

// StartNameServers also makes them those of /etc/resolv.conf in this mount namespace. It keeps that file in dir.
func StartNameServers(dir string) *NameServers {
	servers := &NameServers{addresses: map[string]netip.Addr{}}
	for number := 1; number <= MaxHosts; number++ {
		servers.addresses[HostName(number)+"."] = netip.MustParseAddr(HostIP(number))
	}
	// The default of five seconds is more than a member allows for a connection.
	configuration := "options timeout:1\n"
	for i := range servers.modes {
		ip := fmt.Sprintf("10.0.0.%d", i+1)
		configuration += "nameserver " + ip + "\n"
		step.Must(runIP("address add " + ip + "/32 dev lo"))
		go servers.serve(step.Get(net.ListenPacket("udp", ip+":53")), &servers.modes[i])
	}
	path := filepath.Join(dir, "resolv.conf")
	step.Must(os.WriteFile(path, []byte(configuration), 0o644))
	step.Mustf(bindMount(path, "/etc/resolv.conf"), "mount over /etc/resolv.conf")
	return servers
}

func (s *NameServers) Set(first, second DNSMode) {
	s.modes[0].Store(int32(first))
	s.modes[1].Store(int32(second))
}

func (s *NameServers) serve(socket net.PacketConn, mode *atomic.Int32) {
	for buffer := make([]byte, 1500); ; {
		length, client, err := socket.ReadFrom(buffer)
		if err != nil {
			return
		}
		if response := s.respond(buffer[:length], DNSMode(mode.Load())); response != nil {
			socket.WriteTo(response, client)
		}
	}
}

// respond returns the response to a query, or nil for none.
func (s *NameServers) respond(packet []byte, mode DNSMode) []byte {
	var query dnsmessage.Message
	if mode == DNSSilent || query.Unpack(packet) != nil || len(query.Questions) != 1 {
		return nil
	}
	response := dnsmessage.Message{
		Header:    dnsmessage.Header{ID: query.ID, Response: true, Authoritative: true, RecursionAvailable: true},
		Questions: query.Questions,
	}
	question := query.Questions[0]
	switch address, known := s.addresses[question.Name.String()]; {
	case mode == DNSFails:
		response.RCode = dnsmessage.RCodeServerFailure
	case !known:
		response.RCode = dnsmessage.RCodeNameError
	case question.Type == dnsmessage.TypeA:
		response.Answers = []dnsmessage.Resource{{
			Header: dnsmessage.ResourceHeader{Name: question.Name, Class: dnsmessage.ClassINET},
			Body:   &dnsmessage.AResource{A: address.As4()},
		}}
	}
	return step.Get(response.Pack())
}
