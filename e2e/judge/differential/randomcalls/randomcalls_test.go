package randomcalls

import (
	"bytes"
	"testing"

	"github.com/gogo/protobuf/proto"
)

// A difference is looked into by its seed, which must draw the same requests again.
func TestASeedDrawsTheSameRequests(t *testing.T) {
	history := func(seed int64) []byte {
		g := newGen(seed, &options{grpcLimit: true})
		g.rev = 1
		m := newMore(seed, g)
		var all bytes.Buffer
		for i := 0; i < 500; i++ {
			for _, a := range []action{g.next(), m.draw().action} {
				b, err := proto.Marshal(a.req)
				if err != nil {
					t.Fatalf("%s: %v", a.kind, err)
				}
				all.WriteString(a.kind)
				all.Write(b)
			}
		}
		return all.Bytes()
	}
	if !bytes.Equal(history(7), history(7)) {
		t.Error("seed 7 draws other requests the second time")
	}
	if bytes.Equal(history(7), history(8)) {
		t.Error("seeds 7 and 8 draw the same")
	}
}
