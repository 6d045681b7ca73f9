package k8s

type callKind int

const (
	renewal callKind = iota
	podUpdate
	newEvent
	read
	list
	newPod
	binding
)

var callKindNames = [...]string{
	renewal: "renewal", podUpdate: "pod", newEvent: "event", read: "read", list: "list", newPod: "new pod", binding: "binding",
}

// A Mix is a repeating sequence of calls. The renewals in it set its rate.
type Mix int

const (
	// SteadyMix has two pod updates, two new events and two reads for every ten renewals.
	SteadyMix Mix = iota
	// NewPodsMix creates a pod and binds another for every 13 renewals. With 130,000 nodes that is the rate that Google
	// has published for GKE. Its calls go through a unaryConn, and those that the server is too slow for are not sent.
	NewPodsMix
)

// renewalsPerNewPod is the ratio of NewPodsMix.
const renewalsPerNewPod = 13

var mixCalls = [...][]callKind{
	SteadyMix: {renewal, renewal, podUpdate, renewal, renewal, newEvent, renewal, read},
	NewPodsMix: {
		renewal, renewal, renewal, newPod, renewal, renewal, renewal, renewal, renewal, renewal, renewal, binding, renewal, renewal, renewal,
	},
}

var mixRenewals = [...]int{SteadyMix: 5, NewPodsMix: renewalsPerNewPod}

// kind returns the kind of the call with this number.
func (m Mix) kind(number int) callKind { return mixCalls[m][number%len(mixCalls[m])] }
