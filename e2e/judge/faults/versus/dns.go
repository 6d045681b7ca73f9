package versus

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

// dnsMode is the behaviour of a name server.
type dnsMode int32

const (
	dnsWorks dnsMode = iota
	dnsFails
	dnsSilent
)

// nameServers are the two servers, on the router, by which members find their peers.
type nameServers struct {
	// addresses has the fully qualified name of each host.
	addresses map[string]netip.Addr
	modes     [2]atomic.Int32
}

func hostName(number int) string { return fmt.Sprintf("m%d.versus.test", number) }

// startNameServers also makes them those of /etc/resolv.conf in this mount namespace. It keeps that file in dir.
func startNameServers(dir string, hosts int) *nameServers {
	servers := &nameServers{addresses: map[string]netip.Addr{}}
	for number := 1; number <= hosts; number++ {
		servers.addresses[hostName(number)+"."] = netip.MustParseAddr(hostIP(number))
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

func (s *nameServers) set(first, second dnsMode) {
	s.modes[0].Store(int32(first))
	s.modes[1].Store(int32(second))
}

func (s *nameServers) serve(socket net.PacketConn, mode *atomic.Int32) {
	for buffer := make([]byte, 1500); ; {
		length, client, err := socket.ReadFrom(buffer)
		if err != nil {
			return
		}
		if response := s.respond(buffer[:length], dnsMode(mode.Load())); response != nil {
			socket.WriteTo(response, client)
		}
	}
}

// respond returns the response to a query, or nil for none.
func (s *nameServers) respond(packet []byte, mode dnsMode) []byte {
	var query dnsmessage.Message
	if mode == dnsSilent || query.Unpack(packet) != nil || len(query.Questions) != 1 {
		return nil
	}
	response := dnsmessage.Message{
		Header:    dnsmessage.Header{ID: query.ID, Response: true, Authoritative: true, RecursionAvailable: true},
		Questions: query.Questions,
	}
	question := query.Questions[0]
	switch address, known := s.addresses[question.Name.String()]; {
	case mode == dnsFails:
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
