package soak

import (
	"testing"
)

func TestCourseTellsGrowthFromASawtooth(t *testing.T) {
	of := func(size func(i int) int64) (swing, drift float64) {
		var seen []footprint
		for i := range 30 {
			seen = append(seen, footprint{dir: size(i)})
		}
		_, swing, drift = course(seen, func(f footprint) int64 { return f.dir })
		return swing, drift
	}
	if swing, drift := of(func(i int) int64 { return 640 + 60*int64(i%3) }); swing < 0.08 || drift > 0.03 {
		t.Errorf("a sawtooth: swing %f, drift %f", swing, drift)
	}
	if _, drift := of(func(i int) int64 { return 640 + 5*int64(i) + 60*int64(i%3) }); drift <= growthDriftMax {
		t.Errorf("a directory that grows by a fifth: drift %f", drift)
	}
	if _, drift := of(func(i int) int64 { return 640 - 5*int64(i) }); drift >= 0 {
		t.Errorf("a directory that shrinks: drift %f", drift)
	}
}
