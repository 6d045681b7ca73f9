package k8sload

import "testing"

func TestCheckFileShrank(t *testing.T) {
	for name, c := range map[string]struct {
		peak, file, inUse int64
		ok                bool
	}{
		"defragmented":            {2000, 260, 250, true},
		"too little left to gain": {400, 120, 30, true},
		"never defragmented":      {2000, 2000, 250, false},
		"only halfway down":       {2000, 900, 250, false},
		"never compacted":         {2000, 2000, 1990, false},
		"small and unchanged":     {100, 100, 10, false},
	} {
		err := checkFileShrank([]usage{{phase: firstPeak, file: c.peak * mib}, {phase: trough, file: c.file * mib, inUse: c.inUse * mib}})
		if (err == nil) != c.ok {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestCheckMemoryLevel(t *testing.T) {
	for name, c := range map[string]struct {
		between, second int64
		ok              bool
	}{
		"level": {300, 220, true},
		"leak":  {200, 300, false},
		"spike": {500, 200, false},
	} {
		err := checkMemoryLevel([]usage{
			{phase: firstPeak, rss: 200 * mib}, {phase: trough, rss: c.between * mib}, {phase: secondPeak, rss: c.second * mib},
		})
		if (err == nil) != c.ok {
			t.Errorf("%s: %v", name, err)
		}
	}
}
