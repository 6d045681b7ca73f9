package k8s

import "fmt"

// Traffic selects the Kubernetes releases whose calls the workload sends. It implements flag.Value.
type Traffic int

const (
	// Traffic137 is that of 1.37 and older: watches have previous values, each transaction reads its key in the else
	// branch, and objects are read from etcd.
	Traffic137 Traffic = iota
	// Traffic138 has neither previous values nor else branches, and reads from the API server's watch cache.
	Traffic138
)

var trafficNames = [...]string{Traffic137: "1.37", Traffic138: "1.38"}

func (t Traffic) String() string { return trafficNames[t] }

// Set parses a release, such as "1.38".
func (t *Traffic) Set(release string) error {
	for traffic, name := range trafficNames {
		if name == release {
			*t = Traffic(traffic)
			return nil
		}
	}
	return fmt.Errorf("want one of %v", trafficNames)
}
