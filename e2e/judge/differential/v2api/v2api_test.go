package v2api

import (
	"strings"
	"testing"

	"rusd/e2e/harness"
)

func TestEveryWatchThatBeginsIsLookedAt(t *testing.T) {
	for name, table := range map[string]string{"keys.txt": keysTable, "users.txt": usersTable, "certificates.txt": certificatesTable} {
		all := harness.WebRequests(table)
		if len(all) == 0 {
			t.Fatalf("%s: no requests", name)
		}
		begun := map[string]bool{}
		for _, r := range all {
			if _, watch, ok := strings.Cut(r.Method, "&"); ok {
				begun[watch] = true
			} else if r.Method == "JOIN" && !begun[r.Path[1:]] {
				t.Errorf("%s:%d joins what has not begun", name, r.Line)
			} else if r.Method == "JOIN" {
				delete(begun, r.Path[1:])
			}
		}
		if len(begun) > 0 {
			t.Errorf("%s: nobody joins %v", name, begun)
		}
	}
}
